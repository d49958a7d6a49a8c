name: shop
networks:
  default: {external: true, name: shop}
  proxy: {external: true}
volumes: {uploads: {}, data: {}}
services:
  web:
    image: busybox
    command: httpd -f -p 8080 -h /www
    init: true
    restart: unless-stopped
    dns_opt: ["attempts:5"] # Lookups are repeated while the daemon restarts, which takes longer on a busy machine.
    environment: [HOST, VERSION]
    networks: [default, proxy]
    volumes: ["uploads:/uploads"]
    configs: [{source: web, target: /www/cgi-bin/index.cgi, mode: 0755}]
    labels:
      traefik.enable: true
      traefik.http.routers.shop.rule: Host(`shop.example`)
      traefik.http.services.shop.loadbalancer.server.port: 8080
  db:
    image: busybox
    command: sh -c '[ -e /data/price ] || echo 42 >/data/price; httpd -p 81 -h /data; exec httpd -f -p 5432 -h /data'
    init: true
    restart: unless-stopped
    volumes: ["data:/data"]
  worker:
    image: busybox
    command: sleep 100000
    dns_opt: ["attempts:5"]
    init: true
    restart: unless-stopped
  job:
    image: busybox
    command: sh -c 'timeout 10 wget -qO- db:5432/price && timeout 10 wget -qO- api.example.test'
configs:
  web:
    content: |
      #!/bin/sh
      printf 'Content-Type: text/plain\r\n\r\n%s\n' "price $$(wget -qO- db:5432/price 2>&1), shop $$VERSION on $$HOST"
