/** The disk that all machines start from: Debian 12 with systemd, and without ovl. */
import { existsSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { run } from "../support/host.ts"
import { PROFILES } from "../support/profiles.ts"
import { cachedDirectory, dropOutdated } from "./cache.ts"
import { writeInitramfs } from "./initramfs.ts"
import { guestKernel } from "./kernel.ts"

export interface Image {
  /** Changes with the content. */
  id: string
  kernel: string
  initramfs: string
  disk: string
}

const PACKAGES = [
  "systemd-sysv,dbus,udev,kmod,procps,qemu-guest-agent,logrotate,systemd-container,docker.io,cloud-init",
  "iproute2,iputils-ping,curl,busybox,dnsmasq-base,wireguard-tools",
  "iptables,nftables,ufw,ifupdown,isc-dhcp-client,network-manager",
].join(",")
/** The packages that the scenario `ubuntu` adds wait here, so that the other scenarios run without them. */
export const UBUNTU_DEBS = "/srv/ubuntu"
const DOWNLOAD_UBUNTU_DEBS = `mkdir -p "$1${UBUNTU_DEBS}/partial"; chroot "$1" apt-get install --yes --download-only \
  --no-install-recommends -o Dir::Cache::archives=${UBUNTU_DEBS} apparmor sudo ${PROFILES.ubuntu.packages.join(" ")}`
/** The scenario `small-host` makes a container's image of this package. */
export const NGINX_DEB = "/srv/nginx_*.deb"
const DOWNLOADS = `${DOWNLOAD_UBUNTU_DEBS} && chroot "$1" sh -c 'cd /srv && apt-get download nginx'`
const APT_SOURCES = ["/etc/apt/sources.list.d/debian.sources", "/etc/apt/sources.list"]
const MAKE_DISK = join(import.meta.dir, "make-disk.sh")

/** Names a machine at its first boot. The kernel passes `machine=` and `address=` of its command line as variables. */
const INIT = `until [ -b /dev/vda ]; do usleep 20000; done
mount -t ext4 /dev/vda /root || poweroff -f
if [ ! -s /root/etc/hostname ]; then
  echo $machine > /root/etc/hostname
  printf '127.0.0.1 localhost\\n127.0.1.1 %s\\n::1 localhost\\n' $machine > /root/etc/hosts
  tr -d - < /proc/sys/kernel/random/uuid > /root/etc/machine-id
  printf '[Match]\\nName=eth0\\n[Network]\\nAddress=%s/24\\n' $address > /root/etc/systemd/network/20-wired.network
  [ $machine = router ] || echo Gateway=192.168.1.1 >> /root/etc/systemd/network/20-wired.network
fi
umount /proc /sys
exec switch_root /root /sbin/init`

export function debianImage(): Image {
  const kernel = guestKernel()
  const id = Bun.hash([kernel.release, PACKAGES, DOWNLOADS, INIT, readFileSync(MAKE_DISK)].join()).toString(16)
  dropOutdated("image", id)
  const directory = cachedDirectory(`image-${id}`, (into) => {
    run(["sh", MAKE_DISK, rootArchive(), kernel.root, into])
    writeInitramfs(join(into, "initramfs"), kernel, { modules: ["virtio_pci", "virtio_blk", "ext4"], script: INIT })
  })
  return { id, kernel: kernel.image, initramfs: join(directory, "initramfs"), disk: join(directory, "disk.raw") }
}

/** A host with Debian 12 uses its own mirrors, any other Debian's default. */
function rootArchive(): string {
  const directory = cachedDirectory(`root-${Bun.hash(PACKAGES + DOWNLOADS).toString(16)}`, (into) => {
    console.log("vm: installing Debian 12 into an image, once; this takes minutes")
    const sources = APT_SOURCES.filter((path) => existsSync(path) && readFileSync(path, "utf8").includes("bookworm"))
    const options = ["--variant=minbase", `--include=${PACKAGES}`, "--dpkgopt=path-exclude=/usr/share/locale/*"]
    options.push(`--customize-hook=${DOWNLOADS}`)
    // In a mount namespace, so that an interrupted run leaves no mount.
    run(["unshare", "--mount", "mmdebstrap", ...options, "bookworm", join(into, "root.tar"), ...sources])
  })
  return join(directory, "root.tar")
}
