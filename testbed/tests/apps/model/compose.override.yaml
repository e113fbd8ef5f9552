# Apart from compose.yaml, where these keys would make a push of this directory a project.
x-slipway:
  environments: [staging, production]
  variables: {KEY: {generate: hex}, URL: {url: writer}}
services:
  writer:
    environment: [KEY, URL]
    x-slipway:
      routes: [{policy: {compress: true}}]
      tasks: {manual: {command: "true"}}
