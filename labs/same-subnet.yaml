# yaml-language-server: $schema=../schemas/lab.schema.json
#
# Three tenants on the same two hosts. Each has a network `backend` with 10.0.0.0/24, a workload `db` at 10.0.0.5 and a
# workload `app` at 10.0.0.6, and reaches only its own. In this file, `db.acme` is `db` of the tenant acme:
#
#   ovl lab exec host-2 -- ovl exec --tenant acme app ping -c1 db
name: same-subnet
description: Three tenants with the same names, the same subnet and the same addresses

underlay:
  subnet: 192.168.1.0/24

nodes:
  host-1: { role: server, address: 192.168.1.11 }
  host-2: { address: 192.168.1.12 }

tenants:
  acme:
  globex:
  initech: { max-networks: 1, max-endpoints: 4 }

networks:
  backend.acme: { subnet: 10.0.0.0/24 }
  backend.globex: { subnet: 10.0.0.0/24 }
  # The same subnet with another gateway.
  backend.initech: { subnet: 10.0.0.0/24, gateway: 10.0.0.254 }

workloads:
  db.acme: { node: host-1, network: backend.acme, ip: 10.0.0.5 }
  app.acme: { node: host-2, network: backend.acme, ip: 10.0.0.6 }
  db.globex: { node: host-1, network: backend.globex, ip: 10.0.0.5 }
  app.globex: { node: host-2, network: backend.globex, ip: 10.0.0.6 }
  db.initech: { node: host-2, network: backend.initech, ip: 10.0.0.5 }
  app.initech: { node: host-1, network: backend.initech, ip: 10.0.0.6 }

# An address that exists in several networks leads to the workload on the sender's own network.
expect:
  - app.acme reaches 10.0.0.5
  - app.globex reaches 10.0.0.5
  - app.initech reaches 10.0.0.5
  - app.acme reaches db.acme
  - app.globex reaches db.globex
  - app.initech reaches db.initech
  - app.acme does not reach db.globex
  - app.acme does not reach 10.0.0.254
