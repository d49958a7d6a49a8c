#!/bin/sh
# Builds the files of a whole Debian system in a directory, once. Tests start their hosts from it; no service of it has run.
#
#   sh scripts/debian-system.sh [--for-lab | --arch ARCHITECTURE] DIRECTORY SUITE PACKAGE...
#
#   --for-lab   also runs the part of `make lab` that needs a network, in /root/ovl of the system
#   --arch      only unpacks the packages, as their scripts could not run here
set -eu
# Tests use these files as users other than their owner.
umask 022

project=$(realpath "$(dirname "$0")/..")
lab_inputs="package.json package-lock.json scripts/install.sh scripts/check-cpu.sh"
variant=apt
architecture=$(dpkg --print-architecture)
lab_hook=true
options=
case $1 in
--for-lab)
  options=" for lab $(cd "$project" && cat $lab_inputs | sha256sum | cut -d' ' -f1)"
  # The system reaches npm's registry as this machine does.
  lab_hook='mkdir "$1/root/ovl" && tar -C "$project" -c $lab_inputs | tar -C "$1/root/ovl" -x &&
    cp /etc/ssl/certs/ca-certificates.crt "$1/tmp/authorities.pem" &&
    chroot "$1" env HOME=/root NODE_EXTRA_CA_CERTS=/tmp/authorities.pem npm_config_registry="$(npm config get registry)" \
      sh /root/ovl/scripts/install.sh lab'
  export project lab_inputs
  shift
  ;;
--arch)
  variant=extract
  architecture=$2
  options=" for $2"
  shift 2
  ;;
esac
target=$1
suite=$2
shift 2
stamp=.ovl-stamp
[ "$(cat "$target/$stamp" 2>/dev/null)" != "$suite $*$options" ] || exit 0
sh "$project/scripts/install.sh" vm
echo "install: building Debian $suite in $target: $*"
. "$project/scripts/debian-suite.sh"
mkdir -p "$(dirname "$target")"
work=$(realpath "$(mktemp -d "$target.XXXXXX")")
trap 'rm -rf --one-file-system "$work"' EXIT
# The system reaches the mirror as this machine does, such as through a proxy.
apt-config dump --no-empty Acquire | grep -v -e '^Acquire::IndexTargets' -e '^Acquire::Changelogs' >"$work/apt.conf"
echo 'Acquire::Retries "3";' >>"$work/apt.conf"
# The mounts of the installation end with its namespace, also if it is killed.
unshare --mount --propagation private \
  mmdebstrap --quiet --mode=root --variant=$variant --architectures="$architecture" --customize-hook="$lab_hook" \
  --aptopt="$work/apt.conf" --dpkgopt=force-unsafe-io \
  --keyring=/usr/share/keyrings/debian-archive-keyring.gpg --include="$*" "$suite" "$work/root" "$(debian_mirror)"
echo "$suite $*$options" >"$work/root/$stamp"
rm -rf --one-file-system "$target"
mv "$work/root" "$target"
