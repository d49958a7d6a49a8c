# The real hosts of docs/tasks/home-and-cloud.md: a public server, and two nodes behind NAT, of which one has no UDP.
name: places
sites:
  house: { subnet: 192.168.7.0/24, public-address: 198.51.100.20 }
  company: { subnet: 10.20.0.0/24, public-address: 198.51.100.30, block: udp }
nodes:
  cloud: { role: server, address: 198.51.100.10 }
  home: { site: house }
  office: { site: company }
