name: blog
networks:
  proxy: {external: true}
services:
  web:
    image: busybox
    command: sh -c 'echo blog $VERSION on $HOST > index.html; exec httpd -f'
    init: true
    restart: unless-stopped
    networks: {proxy: {aliases: [blog]}}
    expose: [80]
    labels:
      traefik.enable: true
      traefik.http.routers.blog.rule: Host(`blog.example`)
