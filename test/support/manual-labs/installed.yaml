# The three servers of docs/start/install.md, at the addresses that its commands name.
name: installed
nodes:
  host-1: { role: server, address: 192.168.1.51 }
  host-2: { role: server, address: 192.168.1.52 }
  host-3: { role: server, address: 192.168.1.53 }
