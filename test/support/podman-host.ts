/** Podman on a test machine. */
import type { TestHost } from "./host.ts"

/** Private copies of what the programs write. The machine has its own mounts. */
const PREPARE = `set -e
mkdir -p /run/local/upper /run/local/work
mount -t overlay -o lowerdir=/usr/local,upperdir=/run/local/upper,workdir=/run/local/work private /usr/local
for dir in /etc/cni /opt /var/lib /var/cache /usr/local/libexec; do
  mkdir -p $dir; mount -t tmpfs private $dir
done
mkdir -p /run/etc
cp -r /etc/containers/. /run/etc; mount --bind /run/etc /etc/containers
mount -t cgroup2 private /sys/fs/cgroup
cat > /etc/containers/containers.conf <<END
[network]
network_backend = "$BACKEND"
$NETWORK_DIRECTORY
[containers]
pids_limit = 0
cgroups = "disabled"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "none"
runtime = "$(command -v crun)"
helper_binaries_dir = ["$(dirname $(command -v podman))/../lib/podman", "/usr/libexec/podman", "/usr/bin"]
END
cat > /etc/containers/storage.conf <<END
[storage]
driver = "vfs"
runroot = "/run/containers/storage"
graphroot = "/var/lib/containers/storage"
END`

const IMPORT = `set -e
mkdir -p /run/image/{bin,etc,proc,dev,sys}
cp $(command -v busybox) /run/image/bin
for name in sh httpd sleep nslookup ip wget ping; do ln -s busybox /run/image/bin/$name; done
tar -C /run/image -c . | podman import -q - box`

/** The image is called `box`, and its files are in /run/image. */
export function importBox(machine: TestHost): void {
  machine.sh(IMPORT)
}

/** For a machine that shares this one's files. It gets the image `box`. */
export function preparePodman(machine: TestHost, backend: "cni" | "netavark"): void {
  // A Podman of conda-forge looks for these below its own prefix.
  const NETWORK_DIRECTORY = backend === "netavark" ? 'network_config_dir = "/etc/containers/networks"' : ""
  if (backend === "netavark") {
    machine.env.CONTAINERS_CONF = "/etc/containers/containers.conf"
    machine.env.CONTAINERS_STORAGE_CONF = "/etc/containers/storage.conf"
  }
  machine.sh(PREPARE, { env: { BACKEND: backend, NETWORK_DIRECTORY } })
  importBox(machine)
}
