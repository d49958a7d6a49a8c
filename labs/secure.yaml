# yaml-language-server: $schema=../schemas/lab.schema.json
#
# A network that is encrypted between hosts, beside one that is not. Needs WireGuard in the kernel, or wireguard-go.
name: secure
description: A secure network, and an unencrypted one

underlay:
  subnet: 192.168.1.0/24

nodes:
  host-1: { role: server, address: 192.168.1.11 }
  host-2: { address: 192.168.1.12 }

networks:
  payments: { subnet: 10.92.0.0/24, secure: true }
  shop: { subnet: 10.93.0.0/24 }

workloads:
  till: { node: host-1, network: payments }
  ledger: { node: host-2, network: payments }
  web: { node: host-1, network: shop }
  catalog: { node: host-2, network: shop }

expect:
  - all of payments reach each other
  - all of shop reach each other
