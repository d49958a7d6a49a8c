/** Hosts of Debian 13 with systemd, its container engines and libvirt, and the packages to install there. */
import { join } from "node:path"
import { version } from "../../package.json"
import type { TestCluster } from "./cluster.ts"
import { ROOT } from "./environment.ts"
import { addSystemNode, BOOT_TIMEOUT_MS, type SystemNode } from "./system-host.ts"

export const DEB = join(ROOT, `dist/ovl_${version}_amd64.deb`)
export const RPM = join(ROOT, `dist/ovl-${version}-1.x86_64.rpm`)
export const STEP_TIMEOUT_MS = 600_000

/** The image `box` for `docker import` or `podman import`, on standard output. */
export const IMAGE = "mkdir -p /root/box/bin && cp /bin/busybox /root/box/bin && tar -C /root/box -c ."
/** A container's command that ends at once on SIGTERM. */
export const IDLE = "/bin/busybox sh -c 'trap exit TERM; /bin/busybox sleep 100000 & wait'"

export async function addDebian13(cluster: TestCluster, name: string): Promise<SystemNode> {
  const node = await addSystemNode(cluster, name, { system: ".cache/debian-13", init: "systemd" })
  node.program = ["ovl"]
  return node
}

/** Runs a script that ends at its first failure. Returns its trimmed output. */
export function shell(node: SystemNode, script: string): string {
  return node.machine.sh(`set -eo pipefail\n${script}`, { timeoutMs: BOOT_TIMEOUT_MS }).trim()
}
