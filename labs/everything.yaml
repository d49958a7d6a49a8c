# yaml-language-server: $schema=../schemas/lab.schema.json
#
# One network for a process, containers of Docker, Podman and containerd, and a QEMU guest. This file has the hosts, the
# network and the process. A script brings the lab up and adds the others; `make install-deps` installs their programs.
#
#   sudo sh labs/everything/run.sh up         # then: ping, restart, down
#
# Remove it with the script too: `ovl lab down` does not know the containers.
#
#   host-1: process (published at port 8080), docker (8081), guest (8082)
#   host-2: podman (8083), ctr (8084)
name: everything
description: A process, containers of three runtimes and a virtual machine on one network

nodes:
  host-1: { role: server, address: 192.168.1.11 }
  host-2: { address: 192.168.1.12 }

networks:
  red: { subnet: 10.65.10.0/24 }

workloads:
  process: { node: host-1, network: red, ports: ["8080:80"] }

expect:
  - outside reaches host-1 tcp 8080
