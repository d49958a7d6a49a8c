# yaml-language-server: $schema=../schemas/lab.schema.json
#
# The hosts of docs/tasks/phone.md, which leads the phone to a service and to the NAS. Needs WireGuard.
name: home
description: A VPS, a home behind NAT with a NAS, and a phone on a mobile network

sites:
  house: { subnet: 192.168.7.0/24, hosts: { nas: 192.168.7.20 } }
  mobile: { subnet: 10.99.0.0/24, nat: random-ports, hosts: { phone: 10.99.0.5 } }

nodes:
  vps: { role: server, address: 198.51.100.10 }
  pi: { site: house }

expect:
  - pi reaches nas
  - phone reaches vps
  - phone does not reach nas
  - vps does not reach nas
