# The real hosts of docs/tasks/teams.md and docs/operate/security.md. The laptop runs no daemon at first.
name: teams
sites:
  house: { subnet: 192.168.7.0/24, hosts: { laptop: 192.168.7.20 } }
nodes:
  host-1: { role: server, address: 198.51.100.10 }
networks:
  shop: { subnet: 10.0.1.0/24 }
