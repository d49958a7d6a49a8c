/** Published ports on the real kernel: large maps, a kernel that refuses them, and other programs that write too. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import { runBlocking } from "../../src/base/steps.ts"
import { LinuxKernel } from "../../src/kernel/linux-kernel.ts"
import { LinuxError } from "../../src/linux/errno.ts"
import type { FirewallState, PublishedPort } from "../../src/model/kernel/firewall.ts"
import { parsePortMapping } from "../../src/model/ports/port-mapping.ts"
import { NEW_SET, NetfilterSocket } from "../../src/netlink/nfnetlink.ts"
import { TestHost } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"

const ENOENT = 2
const FLUSH = `${process.execPath} ${import.meta.dir}/../support/flush-ruleset.ts`
const port = (text: string): PublishedPort => ({ ...parsePortMapping(text), to: "172.18.0.2", to6: "fd00:18::2" })
const PORTS = Array.from({ length: 20 }, (_, n) => port(`${1_000 * (n + 1)}-${1_000 * (n + 1) + 99}:1-100`))

function stateOf(published: readonly PublishedPort[]): FirewallState {
  const ipv6 = { subnet: "fd00:18::/64", guarded: false, bridgesFiltered: false }
  return { vxlan: null, egress: { subnet: "172.18.0.0/16", guarded: [], vxlanPort: 4789, published, ipv6 } }
}

describeAsRoot("the port map", () => {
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

  const apply = (ports: PublishedPort[]) => host.enter(() => runBlocking(kernel.applyFirewall(stateOf(ports))))
  const difference = (ports: PublishedPort[]) =>
    host.enter(() => runBlocking(kernel.firewallDifference(stateOf(ports))))
  const change = (ports: PublishedPort[], gone: PublishedPort[], added: PublishedPort[]) =>
    host.enter(() => kernel.changePublishedPorts(stateOf(ports), gone, added))
  const natRules = () => host.run("iptables -t nat -S").match(/-j DNAT/g)?.length ?? 0

  test("takes thousands of ports, and gives one to another workload in one step", () => {
    const before = port("[fd00::1]:80:80")
    const after = port("[fd00::1]:80:81")
    apply([...PORTS, before])
    expect([natRules(), difference([...PORTS, before])]).toEqual([0, []])
    expect(change([...PORTS, after], [before], [after])).toBe(true)
    expect([difference([...PORTS, after]).length, difference([...PORTS, before]).length]).toEqual([0, 1])
  })

  test("leaves the first port of a family, a long range and a missing element to a whole write", () => {
    const [ipv4, both, long] = ["127.0.0.1:80:80", "81:80", "2000-2999:2000-2999"].map(port) as [
      PublishedPort,
      PublishedPort,
      PublishedPort,
    ]
    apply([ipv4])
    expect(change([ipv4, both], [], [both])).toBe(false)
    expect(change([ipv4, long], [], [long])).toBe(false)
    expect(change([ipv4], [port("127.0.0.1:82:80")], [])).toBe(false)
    expect(difference([ipv4])).toEqual([])
  })

  /** Another program runs `script` when iptables has written, before the result is read. */
  const applyDuring = (script: string, ports: PublishedPort[]) =>
    host.enter(() => {
      const steps = kernel.applyFirewall(stateOf(ports))
      for (let step = steps.next(), isFirst = true; !step.done; isFirst = false) {
        const result = step.value.blocking()
        if (isFirst) host.sh(script)
        step = steps.next(result)
      }
    })

  test.each([
    ["a chain that was written is flushed", "iptables -F OVL-FORWARD", "OVL-FORWARD"],
    ["a rule of another chain is replaced", "iptables -R OVL-INPUT 1 -j DROP", "OVL-INPUT"],
  ])("it is a difference if, while iptables runs, %s", (_, script, chain) => {
    apply([])
    applyDuring(script, PORTS)
    expect(difference(PORTS)).toEqual([expect.stringContaining(`chain ${chain} has other rules`)])
  })

  test("a rule that has got the handle of a surplus jump stays", () => {
    apply([])
    host.run("iptables -A FORWARD -j OVL-FORWARD")
    const reload = `${FLUSH}; for n in $(seq 60); do echo "-A FORWARD -s 192.0.2.$n -j DROP"; done |
      sed -e '1i*filter' -e '$aCOMMIT' | iptables-restore`
    applyDuring(reload, [])
    expect(host.run("iptables -S FORWARD").match(/192\.0\.2/g)).toHaveLength(60)
  })

  test("is replaced by rules of iptables where the kernel refuses it", () => {
    const { commit } = NetfilterSocket.prototype
    using _ = spyOn(NetfilterSocket.prototype, "commit").mockImplementation(function (
      this: NetfilterSocket,
      changes,
      family,
    ) {
      if (changes.some(({ type }) => type === NEW_SET)) throw new LinuxError("nf_tables", ENOENT)
      commit.call(this, changes, family)
    })
    apply([])
    apply(PORTS)
    expect([natRules(), difference(PORTS)]).toEqual([PORTS.length * 100, []])
    expect(change(PORTS.slice(1), PORTS.slice(0, 1), [])).toBe(false)
  })
})
