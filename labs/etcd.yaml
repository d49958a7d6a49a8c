# yaml-language-server: $schema=../schemas/lab.schema.json
#
# A real etcd cluster of three members, each on a node of its own. It needs the programs etcd and etcdctl (Debian:
# etcd-server, etcd-client). Cut one member off, and the other two keep serving; docs/labs/failures.md has the steps:
#
#     ovl lab partition --name etcd e1 e2,e3
#     ovl lab exec --name etcd e2 etcdctl put colour blue
#     ovl lab heal --name etcd
name: etcd
description: Three members of etcd, to be partitioned

nodes:
  n1: { role: server }
  n2:
  n3:

networks:
  raft: { subnet: 10.30.0.0/24, internal: true }

# The data is in `files`, so it outlasts a power cut of the node, and ends with the lab.
workloads:
  e1:
    node: n1
    network: raft
    ip: 10.30.0.11
    files: [/run/etcd]
    ready: etcdctl endpoint health
    command: >-
      exec etcd --name e1 --data-dir /run/etcd/data --pre-vote
      --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://10.30.0.11:2379
      --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://10.30.0.11:2380
      --initial-cluster e1=http://10.30.0.11:2380,e2=http://10.30.0.12:2380,e3=http://10.30.0.13:2380
  e2:
    node: n2
    network: raft
    ip: 10.30.0.12
    files: [/run/etcd]
    ready: etcdctl endpoint health
    command: >-
      exec etcd --name e2 --data-dir /run/etcd/data --pre-vote
      --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://10.30.0.12:2379
      --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://10.30.0.12:2380
      --initial-cluster e1=http://10.30.0.11:2380,e2=http://10.30.0.12:2380,e3=http://10.30.0.13:2380
  e3:
    node: n3
    network: raft
    ip: 10.30.0.13
    files: [/run/etcd]
    ready: etcdctl endpoint health
    command: >-
      exec etcd --name e3 --data-dir /run/etcd/data --pre-vote
      --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://10.30.0.13:2379
      --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://10.30.0.13:2380
      --initial-cluster e1=http://10.30.0.11:2380,e2=http://10.30.0.12:2380,e3=http://10.30.0.13:2380
  # The tests in the folder etcd run here: ovl lab run labs/etcd.yaml --in client -- pytest labs/etcd
  client: { node: n1, network: raft }

expect:
  - all of raft reach each other
