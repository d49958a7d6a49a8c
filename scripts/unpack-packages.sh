#!/bin/sh
# Unpacks Debian packages, and the dependencies that this machine lacks, into a directory. Tests mount it over /usr and
# /etc of their own hosts: an installed firewall would start with this machine's next boot.
#
#   sh scripts/unpack-packages.sh DIRECTORY PACKAGE...
set -eu

target=$1
shift
[ ! -d "$target" ] || exit 0
echo "install: unpacking into $target: $*"
mkdir -p "$(dirname "$target")"
work=$(realpath "$(mktemp -d "$target.XXXXXX")")
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/debs/partial" "$work/root/etc"
for merged in bin sbin lib; do
  mkdir -p "$work/root/usr/$merged"
  ln -s "usr/$merged" "$work/root/$merged"
done
apt-get -qq update
apt-get -qq -o DPkg::Lock::Timeout=120 -o APT::Sandbox::User=root -o Dir::Cache::archives="$work/debs" \
  --no-install-recommends --download-only --reinstall install "$@"
for deb in "$work"/debs/*.deb; do
  dpkg-deb --fsys-tarfile "$deb" | tar -x --keep-directory-symlink -C "$work/root"
done
mv "$work/root" "$target"
