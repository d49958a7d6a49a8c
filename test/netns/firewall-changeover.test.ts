/** Tests what the kernel layer reports between noticing that ovl's rules must change their back end and moving them. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { runBlocking } from "../../src/base/steps.ts"
import { PLACES } from "../../src/kernel/firewall/backends.ts"
import { heldInFormer } from "../../src/kernel/firewall/user-chains.ts"
import { LinuxKernel } from "../../src/kernel/linux-kernel.ts"
import type { FirewallState } from "../../src/model/kernel/firewall.ts"
import { TestHost } from "../support/host.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"

const STATE: FirewallState = {
  vxlan: null,
  egress: { subnet: "172.18.0.0/16", guarded: [], vxlanPort: 4789, published: [] },
}

describeUnless(NOT_ROOT, notInstalled("nft", "iptables"))("a change from native rules to iptables", () => {
  let host: TestHost
  let kernel: LinuxKernel
  beforeEach(async () => {
    host = await TestHost.start("host")
    kernel = host.enter(() => new LinuxKernel({ stateFile: host.file("/run/kernel.json") }))
  })
  afterEach(() => {
    kernel.close()
    return host.close()
  })

  const apply = () => host.enter(() => runBlocking(kernel.applyFirewall(STATE)))
  const difference = () => host.enter(() => runBlocking(kernel.firewallDifference(STATE)))
  const conflicts = () => kernel.firewallConflicts().map(({ code }) => code)

  test.skipIf(!Bun.which("iptables-legacy"))("the command that moves OVL-USER copies only the missing rules", () => {
    const inBoth = '-A OVL-USER -d 192.0.2.1/32 -p tcp -m tcp --dport 80 -m comment --comment "in both" -j DROP'
    const onlyFormer = "-A OVL-USER -d 192.0.2.2/32 -j DROP"
    for (const program of ["iptables", "iptables-legacy"]) host.sh(`${program} -N OVL-USER && ${program} ${inBoth}`)
    host.sh(`iptables-legacy ${onlyFormer}`)
    const legacy = PLACES.find(({ name }) => name.includes("legacy"))!
    host.sh(heldInFormer(4, legacy).hint.split("then: ")[1]!)
    expect(host.run("iptables -S OVL-USER").trim().split("\n")).toEqual(["-N OVL-USER", inBoth, onlyFormer])
  })

  test("a policy of DROP stays a problem until the rules that outweigh it are written", () => {
    host.run(["nft", "add table ip ovl-filter; add chain ip ovl-filter OVL-USER"])
    host.run("nft add rule ip ovl-filter OVL-USER ip daddr 192.0.2.1 drop")
    host.run("iptables -P FORWARD DROP")
    apply()
    expect(conflicts()).toEqual(["firewall_backend_mismatch"])
    host.run("nft flush chain ip ovl-filter OVL-USER")
    expect(difference()).not.toEqual([])
    expect(conflicts()).toEqual(["firewall_backend_mismatch"])
    apply()
    expect(host.run("iptables -S FORWARD")).toContain("-j OVL-FORWARD")
    expect([difference(), conflicts()]).toEqual([[], []])
  })
})
