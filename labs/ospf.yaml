# yaml-language-server: $schema=../schemas/lab.schema.json
#
# Three routers on three hosts run OSPF with BIRD 2 (apt install bird2). docs/guide/routing.md has a walk-through.
#
#   pc1 --- west --- r1 ------- r1-r2 ------- r2 --- east --- pc2
#                      \                     /
#                       r1-r3 --- r3 --- r2-r3
#
# Each router mounts a /run/bird of its own, so that `birdc` there finds the right control socket.
name: ospf
description: OSPF on three routers, with a second path

nodes:
  n1:
  n2:
  n3:

networks:
  west: { subnet: 10.1.0.0/24, allow-spoof: true, internal: true }
  east: { subnet: 10.2.0.0/24, allow-spoof: true, internal: true }
  r1-r2: { subnet: none }
  r1-r3: { subnet: none }
  r2-r3: { subnet: none }

workloads:
  pc1: { node: n1, network: west, ip: 10.1.0.10, routes: [default via 10.1.0.254] }
  pc2: { node: n2, network: east, ip: 10.2.0.10, routes: [default via 10.2.0.254] }
  r1:
    node: n1
    networks: { r1-r2: {}, r1-r3: {}, west: { ip: 10.1.0.254 } }
    sysctls: { net.ipv4.ip_forward: 1 }
    exec:
      - command -v bird || { echo "bird is missing; run apt install bird2"; exit 1; }
      - ip addr add 10.0.12.1/24 dev eth0
      - ip addr add 10.0.13.1/24 dev eth1
      - ip addr add 10.255.0.1/32 dev lo
      - mkdir -p /run/bird && mount -t tmpfs bird /run/bird
      - |
        cat > /run/bird/bird.conf <<EOF
        router id 10.255.0.1;
        protocol device {}
        protocol kernel { ipv4 { export all; }; }
        protocol ospf {
          area 0 {
            interface "eth0", "eth1" { type ptp; hello 1; dead 4; retransmit 2; };
            interface "eth2", "lo" { stub; };
          };
        }
        EOF
    command: [bird, -f, -c, /run/bird/bird.conf]
  r2:
    node: n2
    networks: { r1-r2: {}, r2-r3: {}, east: { ip: 10.2.0.254 } }
    sysctls: { net.ipv4.ip_forward: 1 }
    exec:
      - command -v bird || { echo "bird is missing; run apt install bird2"; exit 1; }
      - ip addr add 10.0.12.2/24 dev eth0
      - ip addr add 10.0.23.2/24 dev eth1
      - ip addr add 10.255.0.2/32 dev lo
      - mkdir -p /run/bird && mount -t tmpfs bird /run/bird
      - |
        cat > /run/bird/bird.conf <<EOF
        router id 10.255.0.2;
        protocol device {}
        protocol kernel { ipv4 { export all; }; }
        protocol ospf {
          area 0 {
            interface "eth0", "eth1" { type ptp; hello 1; dead 4; retransmit 2; };
            interface "eth2", "lo" { stub; };
          };
        }
        EOF
    command: [bird, -f, -c, /run/bird/bird.conf]
  r3:
    node: n3
    networks: [r1-r3, r2-r3]
    sysctls: { net.ipv4.ip_forward: 1 }
    exec:
      - command -v bird || { echo "bird is missing; run apt install bird2"; exit 1; }
      - ip addr add 10.0.13.3/24 dev eth0
      - ip addr add 10.0.23.3/24 dev eth1
      - ip addr add 10.255.0.3/32 dev lo
      - mkdir -p /run/bird && mount -t tmpfs bird /run/bird
      - |
        cat > /run/bird/bird.conf <<EOF
        router id 10.255.0.3;
        protocol device {}
        protocol kernel { ipv4 { export all; }; }
        protocol ospf {
          area 0 {
            interface "eth0", "eth1" { type ptp; hello 1; dead 4; retransmit 2; };
            interface "eth2", "lo" { stub; };
          };
        }
        EOF
    command: [bird, -f, -c, /run/bird/bird.conf]

expect:
  - pc1 reaches pc2
  - pc2 reaches pc1 tcp 80
  # The loopback address of r3.
  - pc1 reaches 10.255.0.3
