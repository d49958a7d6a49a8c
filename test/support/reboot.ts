import type { TestNode } from "./cluster.ts"

export const NEW_BOOT_ID = `cat /proc/sys/kernel/random/uuid > /run/boot-id
mount --bind /run/boot-id /proc/sys/kernel/random/boot_id`

/** Ends and removes what does not survive a reboot, and changes the boot id. */
const REBOOT = `
for p in $(cat /run/ovl/workloads/*/workload.json 2>/dev/null | grep -o '"supervisor":{"pid":[0-9]*' | grep -o '[0-9]*$'); do kill -9 $p 2>/dev/null; done
for n in $(ls /run/netns); do ip netns pids $n | xargs -r kill -9 2>/dev/null; done
for n in $(ls /run/netns); do ip -n $n link | grep -o '^[0-9]*: [^:@]*' | cut -d' ' -f2 | grep -v '^lo$' | while read -r l; do ip -n $n link del $l 2>/dev/null; done; ip netns del $n; done
ip link del ovl_gwbridge 2>/dev/null || true
iptables -F; iptables -t nat -F; iptables -X; iptables -t nat -X
sysctl -qw net.ipv4.conf.eth0.forwarding=0
umount -l /run/netns 2>/dev/null || true
rm -rf /run/ovl
${NEW_BOOT_ID}
`

/** The daemon does not run afterwards: call `resume`. */
export async function reboot(node: TestNode): Promise<void> {
  await node.stop("SIGKILL")
  node.machine.sh(REBOOT)
}
