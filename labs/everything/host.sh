#!/bin/sh
# The steps of run.sh on a lab host; each argument names one.
set -eu

[ -e /run/ovl-lab-host ] || { echo "$0: not on a lab host; use run.sh" >&2 && exit 2; }
files=/run/everything
server="/bin/httpd -f -h /"
mac=52:54:00:00:00:01
# Control groups are those of the machine, so the name has the number of this host's namespace.
cgroup=ovl-everything-$(stat -Lc %i /proc/self/ns/net)

wait_for() {
  tries=600
  until "$@" >/dev/null 2>&1; do
    [ $((tries -= 1)) -gt 0 ] || { echo "timed out: $*" >&2 && tail "$files"/*.log >&2 && exit 1; }
    sleep 0.2
  done
}

start() {
  name=$1
  shift
  setsid "$@" </dev/null >>"$files/$name.log" 2>&1 &
  echo $! >"$files/$name.pid"
}

stop() {
  read -r pid _ <"$1"
  kill "$pid"
  wait_for test ! -e "/proc/$pid/exe"
  rm -f "$1"
}

# A lab host shares the machine's files; the runtimes get layers of their own, and an image of busybox.
prepare() {
  [ ! -e $files ] || { echo "the lab is up already; run.sh down removes it" >&2 && exit 1; }
  mkdir $files
  mount -t tmpfs everything $files
  for dir in /etc /opt; do
    mkdir -p "$files/upper$dir" "$files/work$dir"
    mount -t overlay -o "lowerdir=$dir,upperdir=$files/upper$dir,workdir=$files/work$dir" everything $dir
  done
  for dir in /etc/docker /etc/containerd /etc/cni /opt/cni /var/lib/cni /var/lib/containers /dev/shm; do
    mkdir -p $dir
    mount -t tmpfs everything $dir
  done
  mount_cgroups
  install -D "$(command -v busybox)" $files/image/bin/busybox
  install -D "$(dirname "$0")/ping.cgi" $files/image/cgi-bin/ping
  for applet in sh httpd ping; do ln -s busybox $files/image/bin/$applet; done
}

mount_cgroups() {
  grep -q :devices: /proc/self/cgroup || { mount -t cgroup2 cgroup /sys/fs/cgroup && return; }
  mount -t tmpfs cgroup /sys/fs/cgroup
  for group in $(cut -d: -f2 /proc/self/cgroup); do
    mkdir "/sys/fs/cgroup/${group#name=}"
    mount -t cgroup -o "$group" cgroup "/sys/fs/cgroup/${group#name=}"
  done
}

remove_cgroups() { find /sys/fs/cgroup -depth -type d -path "*/$cgroup*" -delete; }
stop_ovl() { stop /run/ovl/ovl.pid; }
start_process() { start process ovl exec process busybox httpd -f -h $files/image; }

attach_guest() {
  cp "$GUEST_FILES/kernel" "$GUEST_FILES/initramfs" $files
  ovl attach --network red --tap vm1 --name guest --mac $mac -p 8082:80
}
start_qemu() {
  start qemu qemu-system-x86_64 -accel tcg -m 192 -nodefaults -display none -serial stdio \
    -kernel $files/kernel -initrd $files/initramfs -append "console=ttyS0 quiet no_timer_check cryptomgr.notests" \
    -netdev tap,id=red,ifname=vm1,script=no,downscript=no -device virtio-net-pci,netdev=red,mac=$mac,romfile=
}
stop_qemu() { stop $files/qemu.pid; }

docker() { command docker -H unix:///run/docker.sock "$@"; }
start_dockerd() {
  start dockerd dockerd --data-root $files/docker --storage-driver vfs --cgroup-parent "/$cgroup"
  wait_for docker network inspect red
}
run_docker() {
  tar -C $files/image -c . | docker import - busybox
  docker run -d --name docker --network red -p 8081:80 --restart always --stop-signal KILL busybox $server
}
stop_dockerd() { stop $files/dockerd.pid; }

# `ovl install cni` does this on a real host. ctr takes the first file and has no option to publish a port.
install_cni() {
  mkdir /opt/cni/bin /etc/cni/net.d
  ln -s "$(command -v ovl)" /opt/cni/bin/ovl
  cat >/etc/cni/net.d/99-ovl-red.conflist <<END
{ "cniVersion": "1.0.0", "name": "red", "plugins": [{ "type": "ovl", "capabilities": { "portMappings": true } }] }
END
  cat >/etc/cni/net.d/10-ctr.conflist <<END
{ "cniVersion": "1.0.0", "name": "ctr", "plugins": [{ "type": "ovl", "network": "red",
  "runtimeConfig": { "portMappings": [{ "hostPort": 8084, "containerPort": 80 }] } }] }
END
}

podman() {
  command podman --root $files/podman --storage-driver vfs --network-backend cni --cgroup-manager cgroupfs \
    --events-backend none --runtime runc "$@"
}
run_podman() {
  tar -C $files/image -c . | podman import -q - busybox
  podman run -d --name podman --network red -p 8083:80 --cap-add NET_RAW --cgroup-parent "/$cgroup" --pull never busybox $server
}
restart_podman() { podman restart -t 0 podman; }
remove_podman() { podman rm -f -t 0 podman; }

start_containerd() {
  echo 'disabled_plugins = ["cri"]' >/etc/containerd/config.toml
  start containerd containerd --root $files/containerd
  wait_for ctr version
}
run_ctr() { ctr run -d --null-io --cni --cgroup "/$cgroup/ctr" --rootfs $files/image ctr $server; }
remove_ctr() { ctr task rm -f ctr && ctr container rm ctr; }
stop_containerd() { stop $files/containerd.pid; }

for step; do
  echo "$(hostname): $step" >&2
  "$step" >/dev/null
done
