#!/bin/sh
# Installs what is missing on this machine, one line for each thing it installs, and nothing when nothing is missing.
# Plain POSIX shell, because on a fresh machine there is nothing else yet.
#
#   sh scripts/install.sh build|dist|release|lab|test|vm
#
#   build   what turns the sources into dist/ovl: node, npm, the npm packages of package-lock.json
#   dist    build, and what makes the rpm
#   release dist, and what signs it and writes the repositories
#   lab     build, and what a node uses at run time: iproute2, iptables, ping
#   test    release, lab, and what tests and benchmarks compare and measure with
#   vm      test, and what builds the disks of virtual machines
set -eu

CDPATH= cd "$(dirname "$0")/.."
PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin"
export PATH

group="${1:-build}"
modules=node_modules
stamp="$modules/.ovl-stamp"
bun="$modules/.bin/bun"

say() { printf 'install: %s\n' "$*"; }
refuse() {
  printf 'install: %s\n' "$1" >&2
  printf 'hint: %s\n' "$2" >&2
  exit 1
}

# A table of command and Debian package: a command that is there needs no package, unless it is one of busybox's.
build_tools="node:nodejs npm:npm"
dist_tools="rpmbuild:rpm"
release_tools="$dist_tools gpg:gpg gpg-agent:gpg-agent apt-ftparchive:apt-utils createrepo_c:createrepo-c"
lab_tools="ip:iproute2 iptables:iptables ping:iputils-ping"
test_tools="tcpdump:tcpdump tshark:tshark strace:strace iperf3:iperf3 curl:curl dig:bind9-dnsutils python3:python3 ps:procps etcd:etcd-server etcdctl:etcd-client openssl:openssl tcc:tcc chromium-headless-shell:chromium-headless-shell podman:podman runc:runc crun:crun busybox:busybox-static dockerd:docker.io docker-compose:docker-compose podman-compose:podman-compose catatonit:catatonit nft:nftables bird:bird2 wireguard-go:wireguard-go wg:wireguard-tools zbarimg:zbar-tools qemu-system-x86_64:qemu-system-x86 qemu-img:qemu-utils depmod:kmod dhclient:isc-dhcp-client zsh:zsh fish:fish age:age groff:groff-base ctr:containerd haproxy:haproxy conntrack:conntrack socat:socat nebula:nebula faketime:faketime /usr/lib/podman/aardvark-dns:aardvark-dns /usr/lib/cni/bridge:containernetworking-plugins"
vm_tools="mmdebstrap:mmdebstrap mkfs.ext4:e2fsprogs genisoimage:genisoimage"

is_debian() { command -v apt-get >/dev/null 2>&1; }

# Busybox's ip, ping and ps lack options that ovl's tests use, so a link to it does not count where a package can be had.
has_command() {
  case "$1" in /*) [ -x "$1" ] && return 0 || return 1 ;; esac
  busybox=$(is_debian && [ "$1" != busybox ] && command -v busybox) || busybox=
  (
    IFS=:
    for directory in $PATH; do
      if [ -f "$directory/$1" ] && [ -x "$directory/$1" ] && ! [ "$directory/$1" -ef "$busybox" ]; then exit 0; fi
    done
    exit 1
  )
}

missing_packages() {
  for pair in $1; do
    has_command "${pair%%:*}" || printf ' %s' "${pair#*:}"
  done
}

# npm speaks https, and Debian's nodejs only recommends the certificates. Other systems have them in other files.
missing_certificates() {
  ! is_debian || [ -e "${DPKG_ROOT:-}/etc/ssl/certs/ca-certificates.crt" ] || printf ' ca-certificates'
}

# Packages such as docker.io start a service, which a test must not leave behind (invoke-rc.d(8)). The policy of the
# machine's owner stays. The mark identifies one that a killed run has left.
policy="${DPKG_ROOT:-}/usr/sbin/policy-rc.d"
policy_text='#!/bin/sh
# Written by scripts/install.sh of ovl, for the time of one installation.
exit 101'

allow_services() {
  [ "$(cat "$policy" 2>/dev/null)" != "$policy_text" ] || rm -f "$policy"
}

forbid_services() {
  # Before the file exists. A shell that a signal ends does not run the trap of EXIT.
  trap allow_services EXIT
  trap 'exit 1' HUP INT TERM
  [ ! -e "$policy" ] && [ ! -L "$policy" ] || return 0
  printf '%s\n' "$policy_text" >"$policy"
  chmod 755 "$policy"
}

install_packages() {
  is_debian ||
    refuse "missing:$1, and this is no Debian: there is no apt-get" "install these with your own package manager"
  say "Debian packages:$1"
  export DEBIAN_FRONTEND=noninteractive
  log=$(mktemp)
  forbid_services
  # shellcheck disable=SC2086 # the list is meant to be split
  if apt-get -o DPkg::Lock::Timeout=120 update >"$log" 2>&1 &&
    apt-get -o DPkg::Lock::Timeout=120 -y --no-install-recommends install $1 >>"$log" 2>&1; then
    rm -f "$log"
    allow_services
  else
    tail -n 20 "$log" >&2
    rm -f "$log"
    refuse "apt-get could not install:$1" "the reason stands above"
  fi
}

# What the build or a lab needs is refused where it cannot be installed; without the rest there is still work that can be done.
need_packages() {
  needed=$(missing_packages "$build_tools")
  [ -f "$stamp" ] || needed="$needed$(missing_certificates)"
  wanted=$(missing_packages "$1")
  if [ "$(id -u)" = 0 ]; then
    allow_services
    [ -z "$needed$wanted" ] || install_packages "$needed$wanted"
    return 0
  fi
  [ "$group" != lab ] || needed="$needed$wanted"
  [ -z "$needed" ] || refuse "needs root to install Debian packages:$needed" "run: sudo sh scripts/install.sh $group"
  [ -z "$wanted" ] || say "not root, so not installed:$wanted (what needs them is skipped)"
}

# After `sudo make lab` the owner of the tree must still be able to build.
give_to_tree_owner() {
  owner=$(stat -c %u:%g .)
  [ "$(id -u)" != 0 ] || [ "$(stat -c %u:%g "$modules")" = "$owner" ] || chown -R "$owner" "$modules"
}

wanted_stamp() { sha256sum package-lock.json | cut -d' ' -f1; }

packages_are_current() {
  [ -f "$stamp" ] && [ -x "$bun" ] && [ "$(cat "$stamp")" = "$(wanted_stamp)" ]
}

# No package's install script is run: npm 11 asks first, older ones do not, and one way on every machine is better.
# Only bun's matters, and it is called by hand: it puts the executable of this platform in the place of a placeholder.
install_modules() {
  packages_are_current && return 0
  # Node.js only fetches Bun and the libraries, so the version of Debian 12 and Ubuntu 24.04 suffices on a stock host.
  node -e 'process.exit(Number.parseInt(process.versions.node) >= 18 ? 0 : 1)' ||
    refuse "node $(node --version) is too old" "install Node.js 26"
  say "npm packages: $(grep -c '"node_modules/' package-lock.json) in package-lock.json, those of this platform"
  # The options of the first line overrule the caller's .npmrc and npm_config_*. Bun and LMDB are optional packages.
  npm ci --include=dev --include=optional --bin-links --no-dry-run --no-global --no-engine-strict --location=project \
    --ignore-scripts --no-audit --no-fund --no-update-notifier --loglevel=error >&2 ||
    refuse "npm ci failed" "the reason stands above; npm needs a network or a filled cache"
  node "$modules/bun/install.js" >&2 && "$bun" --version >/dev/null ||
    refuse "the runtime that npm's bun package brings does not run here" "x86-64 and arm64 Linux are supported"
  wanted_stamp >"$stamp"
}

# Before anything is installed, and also where node_modules came from another machine.
sh scripts/check-cpu.sh

case "$group" in
build) need_packages "" ;;
dist) need_packages "$dist_tools" ;;
release) need_packages "$release_tools" ;;
lab) need_packages "$lab_tools" ;;
test) need_packages "$release_tools $lab_tools $test_tools" ;;
vm) need_packages "$release_tools $lab_tools $test_tools $vm_tools" ;;
*) refuse "no such group: $group" "one of: build dist release lab test vm" ;;
esac

# Two runs at once must not take each other's packages away.
if ! packages_are_current; then
  if command -v flock >/dev/null 2>&1; then
    exec 9<package.json
    flock 9
  fi
  install_modules
fi
give_to_tree_owner
