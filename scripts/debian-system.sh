#!/bin/sh
# Builds the files of a whole Debian system in a directory, once. Tests start their hosts from it; no service of it has run.
#
#   sh scripts/debian-system.sh DIRECTORY SUITE PACKAGE...
set -eu

target=$1
suite=$2
shift 2
stamp=.ovl-stamp
[ "$(cat "$target/$stamp" 2>/dev/null)" != "$suite $*" ] || exit 0
sh "$(dirname "$0")/install.sh" vm
echo "install: building Debian $suite in $target: $*"
. "$(dirname "$0")/debian-suite.sh"
mkdir -p "$(dirname "$target")"
work=$(realpath "$(mktemp -d "$target.XXXXXX")")
trap 'rm -rf --one-file-system "$work"' EXIT
# The system reaches the mirror as this machine does, such as through a proxy.
apt-config dump --no-empty Acquire | grep -v -e '^Acquire::IndexTargets' -e '^Acquire::Changelogs' >"$work/apt.conf"
echo 'Acquire::Retries "3";' >>"$work/apt.conf"
# The mounts of the installation end with its namespace, also if it is killed.
unshare --mount --propagation private \
  mmdebstrap --quiet --mode=root --variant=apt --aptopt="$work/apt.conf" --dpkgopt=force-unsafe-io \
  --keyring=/usr/share/keyrings/debian-archive-keyring.gpg --include="$*" "$suite" "$work/root" "$(debian_mirror)"
echo "$suite $*" >"$work/root/$stamp"
rm -rf --one-file-system "$target"
mv "$work/root" "$target"
