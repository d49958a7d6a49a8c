name: traefik
networks:
  proxy: {external: true}
services:
  traefik:
    image: traefik
    restart: unless-stopped
    networks: [proxy]
    ports: ["80:80"]
    command:
      - --entrypoints.web.address=:80
      - --providers.consulcatalog.endpoint.address=10.65.10.1:8500
      - --providers.consulcatalog.exposedbydefault=false
      - --providers.consulcatalog.watch=true
