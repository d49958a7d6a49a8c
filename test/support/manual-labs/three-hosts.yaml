# Three servers without networks: the real hosts that a page of the manual presumes.
name: hosts
nodes:
  host-1: { role: server }
  host-2: { role: server }
  host-3: { role: server }
