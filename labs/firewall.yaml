# yaml-language-server: $schema=../schemas/lab.schema.json
#
# Two networks on two hosts, joined by a firewall. docs/guide/routing.md has a walk-through.
name: firewall
description: Static routes through a firewall

nodes:
  n1:
  n2:

# allow-spoof: the firewall forwards packets with the addresses of others.
networks:
  office: { subnet: 10.1.0.0/24, allow-spoof: true, internal: true }
  servers: { subnet: 10.2.0.0/24, allow-spoof: true, internal: true }

workloads:
  pc:
    node: n1
    networks: { office: { ip: 10.1.0.10 } }
    routes: [default via 10.1.0.254]
  fw:
    node: n1
    networks:
      office: { ip: 10.1.0.254 }
      servers: { ip: 10.2.0.254 }
    sysctls: { net.ipv4.ip_forward: 1 }
    exec:
      - iptables -P FORWARD DROP
      - iptables -A FORWARD -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT
      - iptables -A FORWARD -i eth0 -p icmp -j ACCEPT
      - iptables -A FORWARD -i eth0 -p tcp --dport 80 -j ACCEPT
  web:
    node: n2
    networks: { servers: { ip: 10.2.0.10 } }
    routes: [10.1.0.0/24 via 10.2.0.254]

expect:
  - pc reaches web tcp 80
  - pc does not reach web tcp 22
  - web does not reach pc tcp 80
