/** The manual's page on virtual machines, with QEMU and Debian's kernel. */
import { test } from "bun:test"
import { join } from "node:path"
import { withCluster } from "../support/cluster.ts"
import { addPrograms, followPage, PAGE_HOSTS } from "../support/cluster-page.ts"
import { run } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"

/** The guest's processor is emulated, on a machine that other tests share. */
const TIMEOUT_MS = 400_000

/** In place of a system on the page's disk, it boots the guest of labs/everything.yaml, which has a DHCP client and a web server. */
const qemu = (files: string) => `exec ${Bun.which("qemu-system-x86_64")} "\${@/#-enable-kvm/-nodefaults}" \\
  -kernel ${files}/kernel -initrd ${files}/initramfs -append "quiet no_timer_check cryptomgr.notests"`

describeAsRoot("the page on virtual machines", () => {
  test(
    "each command prints what the page shows",
    () =>
      withCluster({ nodes: PAGE_HOSTS }, async (cluster) => {
        run([process.execPath, join(import.meta.dir, "../vm/everything-guest.ts"), cluster.scratch])
        for (const node of cluster.nodes) addPrograms(cluster, node, { "qemu-system-x86_64": qemu(cluster.scratch) })
        await followPage("docs/tasks/virtual-machines.md", cluster)
      }),
    TIMEOUT_MS,
  )
})
