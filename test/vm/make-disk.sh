#!/bin/sh
# make-disk.sh ROOT.tar KERNEL DIRECTORY: writes DIRECTORY/disk.raw, configured as an installer would. Mounts nothing.
set -eu

root="$3/root"
mkdir "$root"
tar -xf "$1" -C "$root" --numeric-owner --exclude './dev/*'
cp -a "$2/lib/modules" "$root/usr/lib/"
cp "$2"/boot/config-* "$root/boot/"

rm -f "$root/etc/hostname" "$root/etc/resolv.conf" "$root/etc/machine-id"
echo 'nameserver 192.168.1.1' >"$root/etc/resolv.conf"
echo '/dev/vda / ext4 errors=remount-ro 0 0' >"$root/etc/fstab"
chroot "$root" systemctl --root=/ --quiet disable NetworkManager NetworkManager-wait-online docker.service docker.socket containerd
chroot "$root" systemctl --root=/ --quiet enable systemd-networkd
chroot "$root" systemctl --root=/ --quiet mask getty.target ldconfig e2scrub_reap
# On a busy host, the guest agent's device appears after the default of 90 s.
printf 'DefaultTimeoutStartSec=600\nDefaultDeviceTimeoutSec=600\n' >>"$root/etc/systemd/system.conf"
# Timers would fire at every jump of the clock.
rm -rf "$root/etc/systemd/system/timers.target.wants"
# cloud-init reads a seed disk and no other data source, and leaves the network to systemd-networkd.
rm -f "$root/etc/cloud/cloud.cfg.d/90_dpkg.cfg"
printf 'datasource_list: [NoCloud]\nnetwork: {config: disabled}\n' >"$root/etc/cloud/cloud.cfg.d/99-seed-only.cfg"

mkfs.ext4 -q -d "$root" "$3/disk.raw" 3G
rm -rf "$root"
