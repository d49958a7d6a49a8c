#!/bin/sh
# The lab everything.yaml with its containers and its virtual machine.
#
#   up        creates the lab and starts all workloads
#   ping      asks each workload, from the outside by its published port, which names it reaches
#   restart   restarts both daemons of ovl, dockerd, containerd, the containers and QEMU
#   down      removes everything
set -eu

here=$(cd "$(dirname "$0")" && pwd)
root=$here/../..
PATH=$root/dist:$PATH
members="process=192.168.1.11:8080 docker=192.168.1.11:8081 guest=192.168.1.11:8082 podman=192.168.1.12:8083 ctr=192.168.1.12:8084"

on() {
  host=$1
  shift
  ovl lab exec --name everything "$host" -- "$@"
}

steps() {
  host=$1
  shift
  on "$host" sh "$here/host.sh" "$@"
}

wait_for_members() {
  for member in $members; do
    on outside curl -s -o /dev/null --max-time 2 --retry 120 --retry-delay 1 --retry-all-errors "${member#*=}" ||
      { echo "${member%=*} does not answer; its host has logs in /run/everything" >&2 && exit 1; }
  done
}

case "${1:-}" in
up)
  [ -e "$root/scripts/everything-guest.ts" ] ||
    { echo "this script builds its guest from ovl's sources: run it in a checkout" >&2 && exit 1; }
  # Lab hosts cannot download the guest's kernel.
  GUEST_FILES=$(mktemp -d)
  export GUEST_FILES
  trap 'rm -r "$GUEST_FILES"' EXIT
  "$root/node_modules/.bin/bun" "$root/scripts/everything-guest.ts" "$GUEST_FILES"
  ovl lab up -q "$here.yaml" >/dev/null
  steps host-1 prepare attach_guest start_qemu start_process start_dockerd run_docker
  steps host-2 prepare install_cni run_podman start_containerd run_ctr
  wait_for_members
  on host-1 ovl endpoint ls
  ;;
ping)
  for member in $members; do
    echo "${member%=*} reaches$(on outside curl -sS --max-time 120 "${member#*=}/cgi-bin/ping")"
  done
  ;;
restart)
  steps host-1 stop_ovl
  steps host-2 stop_ovl
  ovl lab up -q "$here.yaml" >/dev/null
  steps host-1 stop_qemu start_qemu stop_dockerd start_dockerd
  steps host-2 restart_podman stop_containerd start_containerd remove_ctr run_ctr
  wait_for_members
  ;;
down)
  # Any part may be missing after a failure.
  for step in stop_qemu stop_dockerd remove_cgroups; do steps host-1 $step || true; done
  for step in remove_podman remove_ctr stop_containerd remove_cgroups; do steps host-2 $step || true; done
  ovl lab down --name everything
  ;;
*)
  echo "usage: $0 up|ping|restart|down" >&2
  exit 2
  ;;
esac
