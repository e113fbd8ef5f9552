x-slipway:
  environments: [staging, production]
  variables: {KEY: {generate: hex}}
services:
  writer: {environment: [KEY]}
