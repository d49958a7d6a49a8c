# yaml-language-server: $schema=../schemas/lab.schema.json
#
# Three tiers on a closed network: each reaches only the next one, on one port.
# `ovl lab exec --name three-tier host-1 -- ovl trace web db` says why the others are refused.
name: three-tier
description: A closed network whose rules let each of three tiers reach only the next

nodes:
  host-1: { role: server }
  host-2:

networks:
  shop:
    subnet: 10.65.10.0/24
    closed: true
    rules:
      - { from: web, to: api, port: 80 }
      - { from: api, to: db, port: 5432 }
    services:
      # Its members run no program: `ovl lab verify` opens listeners there.
      api: { port: "80:8080", select: label:tier=api, check: none }

workloads:
  web: { node: host-1, network: shop }
  api-1: { node: host-1, network: shop, labels: { tier: api } }
  api-2: { node: host-2, network: shop, labels: { tier: api } }
  db: { node: host-2, network: shop }

expect:
  - web reaches api
  - api-1 reaches db tcp 5432
  - web does not reach db tcp 5432
  - db does not reach api
