# The only writer of a volume. It is slow to stop, and leaves the file `overlap` if another job has started meanwhile.
name: project
x-slipway:
  environments: [staging, production]
  variables: {KEY: {generate: hex}, URL: {url: writer}}
services:
  writer:
    image: box:1
    command:
      - sh
      - -c
      - |
        echo $$HOSTNAME > /data/owner
        trap 'sleep 3; test "$$(cat /data/owner)" = $$HOSTNAME || echo > /data/overlap; exit 0' TERM
        httpd -p 80 -h /data
        while :; do sleep 1 & wait; done
    environment: [KEY, URL]
    x-slipway:
      routes: [{policy: {compress: true}}]
      tasks: {manual: {command: "true"}}
    ports: ["8080:80"]
    volumes: [data:/data]
volumes: {data: {}}
