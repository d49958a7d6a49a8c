/** The source filter alone on the real kernel: it drops what source NAT has left out, here every packet. */
import { beforeAll, expect, test } from "bun:test"
import { hostTable } from "../../src/kernel/firewall/host-table.ts"
import type { FirewallState } from "../../src/model/kernel/firewall.ts"
import { isDropped } from "../support/datagrams.ts"
import { describeAsRoot } from "../support/needs.ts"
import { hostsOfGroup, type TestHost } from "../support/host.ts"
import { OwnedTable } from "../../src/kernel/tables/owned-table.ts"

const EGRESS: FirewallState["egress"] = {
  subnet: "172.18.0.0/16",
  guarded: [],
  vxlanPort: 4789,
  published: [],
  ipv6: { subnet: "fd00:18::/64", guarded: false, bridgesFiltered: false },
}

describeAsRoot("the source filter", () => {
  const startHost = hostsOfGroup()
  let host: TestHost
  let workload: TestHost
  let outside: TestHost

  beforeAll(async () => {
    host = await startHost("host")
    workload = await startHost("workload")
    outside = await startHost("outside")
    host.run("sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")
    for (const [device, far, ipv4, ipv6] of [
      ["ovl_gwbridge", workload, "172.18.0.", "fd00:18::"],
      ["uplink", outside, "203.0.113.", "2001:db8::"],
    ] as const) {
      host.connect(device, far, "eth0")
      for (const [prefix, length] of [
        [ipv4, 24],
        [ipv6, 64],
      ]) {
        host.run(`ip addr add ${prefix}1/${length} dev ${device}`)
        far.run(`ip addr add ${prefix}2/${length} dev eth0`)
        far.run(`ip route add default via ${prefix}1`)
      }
    }
  })

  test.each([
    ["172.18.0.2", "172.18.0.1", "203.0.113.2"],
    ["fd00:18::2", "fd00:18::1", "2001:db8::2"],
  ])("no packet leaves with the workload's address %s", async (source, gateway, destination) => {
    const apply = (egress: FirewallState["egress"]) => new OwnedTable(host.netns, hostTable({ egress }, true)).ensure()
    apply(EGRESS)
    expect(await isDropped({ from: workload, source, gateway, to: outside, destination }, () => apply(null))).toBe(true)
  })
})
