import { removeCgroups } from "../../src/agent/workload/cgroup.ts"
import type { TestNode } from "./cluster.ts"
import { until } from "./wait.ts"

export const NEW_BOOT_ID = `cat /proc/sys/kernel/random/uuid > /run/boot-id
mount --bind /run/boot-id /proc/sys/kernel/random/boot_id`

/** Ends and removes what does not survive a reboot, and changes the boot id. */
const REBOOT = `
for p in $(cat /run/ovl/workloads/*/workload.json 2>/dev/null | grep -o '"supervisor":{"pid":[0-9]*' | grep -o '[0-9]*$'); do kill -9 $p 2>/dev/null; done
for n in $(ls /run/netns); do ip netns pids $n | xargs -r kill -9 2>/dev/null; done
for n in $(ls /run/netns); do ip -n $n link | grep -o '^[0-9]*: [^:@]*' | cut -d' ' -f2 | grep -v '^lo$' | while read -r l; do ip -n $n link del $l 2>/dev/null; done; ip netns del $n; done
ip link del ovl_gwbridge 2>/dev/null || true
iptables -F; iptables -t nat -F; iptables -X; iptables -t nat -X
sysctl -qw net.ipv4.ip_forward=0 net.ipv4.conf.eth0.forwarding=0
umount -l /run/netns 2>/dev/null || true
rm -rf /run/ovl
${NEW_BOOT_ID}
`

/** The daemon does not run afterwards: call `resume`. */
export async function reboot(node: TestNode): Promise<void> {
  await node.stop("SIGKILL")
  const groups = controlGroupsOf(node)
  node.machine.sh(REBOOT)
  await until(() => removeCgroups(groups), "the control groups of the workloads are empty")
}

/** They belong to the real machine, which does not reboot. */
function controlGroupsOf({ machine }: TestNode): string[] {
  // A record may be damaged.
  const records = machine.sh("cat /run/ovl/workloads/*/workload.json 2>/dev/null || true")
  return [...records.matchAll(/"cgroups":(\[[^\]]*\])/g)].flatMap(([, groups]) => JSON.parse(groups!) as string[])
}
