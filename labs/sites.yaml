# yaml-language-server: $schema=../schemas/lab.schema.json
#
# One network over a cloud, a home and an office. docs/labs/sites.md walks through it. Needs WireGuard.
name: sites
description: A server in a cloud, two nodes at home, and one in an office that lets only TCP port 443 out

sites:
  cloud: { subnet: 10.1.0.0/24, public-address: 198.51.100.10 }
  home: { subnet: 192.168.1.0/24, public-address: 198.51.100.20 }
  # The same private subnet as at home.
  office: { subnet: 192.168.1.0/24, public-address: 198.51.100.30, allow: [tcp 443] }

nodes:
  hub: { site: cloud, role: server, port: 443, public-address: 198.51.100.11 }
  laptop: { site: home }
  nas: { site: home, forward: [tcp 8080] }
  desk: { site: office }

networks:
  team: { subnet: 10.80.0.0/24 }

workloads:
  wiki: { node: hub, network: team }
  editor: { node: laptop, network: team }
  files: { node: nas, network: team, ports: ["8080:80"] }
  mail: { node: desk, network: team }

expect:
  - all of team reach each other
  - laptop reaches hub by wireguard
  - laptop reaches nas by wireguard
  - laptop reaches desk by tls
  - outside reaches nas tcp 8080
  - outside does not reach laptop
  - desk does not reach outside
