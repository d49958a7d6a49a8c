# yaml-language-server: $schema=../schemas/lab.schema.json
#
# Three routers on three hosts run OSPF with BIRD 2 (apt install bird2). docs/labs/routed-lab.md builds a similar lab.
#
#   pc1 --- west --- r1 ------- r1-r2 ------- r2 --- east --- pc2
#                      \                     /
#                       r1-r3 --- r3 --- r2-r3
name: ospf
description: OSPF on three routers, with a second path

nodes: { n1: , n2: , n3: }
networks: { west: , east: , r1-r2: , r1-r3: , r2-r3: }

x-bird: &bird
  router: true
  files: [ospf/bird.conf:/etc/bird/bird.conf]
  command: [bird, -f]

workloads:
  pc1: { node: n1, network: west, ip: 10.1.0.10 }
  pc2: { node: n2, network: east, ip: 10.2.0.10 }
  r1:
    <<: *bird
    node: n1
    loopback: 10.255.0.1
    networks: { r1-r2: 10.0.12.1/24, r1-r3: 10.0.13.1/24, west: 10.1.0.254/24 }
  r2:
    <<: *bird
    node: n2
    loopback: 10.255.0.2
    networks: { r1-r2: 10.0.12.2/24, r2-r3: 10.0.23.2/24, east: 10.2.0.254/24 }
  r3:
    <<: *bird
    node: n3
    loopback: 10.255.0.3
    networks: { r1-r3: 10.0.13.3/24, r2-r3: 10.0.23.3/24 }

expect:
  - pc1 reaches pc2
  - pc2 reaches pc1 tcp 80
  - pc1 reaches 10.255.0.3
