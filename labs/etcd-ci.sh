#!/bin/sh
# Partitions, kills and powers off each member of etcd, and checks that no acknowledged write is lost.
set -eu
[ "${OVL_LAB_RUN-}" ] || exec ovl lab run "$(dirname "$0")/etcd.yaml" -- sh "$0"
retry() { for _ in $(seq 30); do "$@" && return; sleep 1; done; return 1; } # while etcd elects a leader
for round in "n1 e1 e2 e3" "n2 e2 e3 e1" "n3 e3 e1 e2"; do
  set -- $round; node=$1 victim=$2 peer=$3 third=$4
  ovl lab partition $victim $peer,$third
  retry ovl lab exec $peer etcdctl put $victim/partitioned ok
  if ovl lab exec $victim etcdctl get $victim/partitioned; then echo "$victim answers without a majority"; exit 1; fi
  ovl lab heal
  ovl lab kill $victim
  retry ovl lab exec $peer etcdctl put $victim/killed ok
  ovl lab start $victim
  retry ovl lab exec $victim etcdctl put $victim/started ok
  ovl lab power off $node
  ovl lab power on $node
done
for member in e1 e2 e3; do test "$(retry ovl lab exec $member etcdctl get --prefix e | grep -cx ok)" = 9; done
echo "each member has all 9 writes"
