x-slipway:
  environments: [staging, production]
  variables: {KEY: {generate: hex}, TONE: {stored: true, default: plain}}
services:
  writer: {environment: [KEY, TONE]}
