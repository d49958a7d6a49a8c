# The real hosts of docs/tasks/vps.md: a public server, a node behind NAT, and a visitor at another site.
name: front
sites:
  house: { subnet: 192.168.7.0/24, public-address: 198.51.100.20 }
  cafe: { subnet: 10.99.0.0/24, public-address: 198.51.100.77, hosts: { laptop: 10.99.0.5 } }
nodes:
  vps: { role: server, address: 198.51.100.10 }
  home: { site: house }
