# The hosts and workloads of docs/topics/names.md.
name: hosts
nodes:
  host-1: { role: server }
  host-2:
networks:
  shop:
    subnet: 10.0.0.0/24
    services:
      web: { port: 80, select: "label:app=web", check: none }
  office: { subnet: 10.0.1.0/24 }
workloads:
  db: { node: host-2, network: shop, ip: 10.0.0.2 }
  client: { node: host-1, network: shop, ip: 10.0.0.3 }
  web-1: { node: host-1, network: shop, ip: 10.0.0.4, labels: { app: web } }
  web-2: { node: host-2, network: shop, ip: 10.0.0.5, labels: { app: web } }
  wiki: { node: host-2, network: office, ip: 10.0.1.2 }
