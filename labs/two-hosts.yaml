# yaml-language-server: $schema=../schemas/lab.schema.json
#
# Two hosts, and two networks that use the same subnet. docs/labs/tour.md walks through it.
name: two-hosts
description: Two hosts with two isolated networks

nodes:
  host-1: { role: server }
  host-2:

networks:
  shop: { subnet: 10.20.0.0/24 }
  blog: { subnet: 10.20.0.0/24 }

workloads:
  app: { node: host-1, network: shop }
  db: { node: host-2, network: shop }
  wiki: { node: host-2, network: blog }

expect:
  - app reaches db
  - app does not reach wiki
