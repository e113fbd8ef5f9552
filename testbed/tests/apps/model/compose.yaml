# The only writer of a volume. It is slow to stop, and leaves the file `overlap` if another job has started meanwhile.
name: project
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
    ports: ["8080:80"]
    volumes: [data:/data]
volumes: {data: {}}
