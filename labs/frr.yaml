# yaml-language-server: $schema=../schemas/lab.schema.json
#
# Two routers speak BGP with FRR (apt install frr). docs/labs/routed-lab.md explains how FRR runs in a lab.
#
#   pc1 --- west --- r1 (AS 65001) --- link --- r2 (AS 65002) --- east --- pc2
name: frr
description: BGP between two routers with FRR and vtysh

nodes: { n1: , n2: }
networks: { west: , east: , link: }

x-frr: &frr
  router: true
  command: [/usr/lib/frr/watchfrr, zebra, bgpd, staticd]

# FRR writes to /var/tmp, so each router has one of its own.
workloads:
  pc1: { node: n1, network: west, ip: 10.1.0.10 }
  pc2: { node: n2, network: east, ip: 10.2.0.10 }
  r1:
    <<: *frr
    node: n1
    networks: { link: 10.0.12.1/30, west: 10.1.0.1/24 }
    files: [frr/etc:/etc/frr, frr/r1.conf:/etc/frr/frr.conf, /var/tmp]
  r2:
    <<: *frr
    node: n2
    networks: { link: 10.0.12.2/30, east: 10.2.0.1/24 }
    files: [frr/etc:/etc/frr, frr/r2.conf:/etc/frr/frr.conf, /var/tmp]

expect:
  - pc1 reaches pc2
  - pc2 reaches pc1 tcp 80
