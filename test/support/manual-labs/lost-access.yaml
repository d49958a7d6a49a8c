# The real hosts of docs/operate/lost-access.md.
name: office
nodes:
  host-1: { role: server }
  host-2:
  laptop:
networks:
  shop:
workloads:
  web: { node: host-1, network: shop }
  db: { node: host-2, network: shop }
