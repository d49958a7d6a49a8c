/** Which tracked connections get the mark that leads their replies past a VPN that has just started. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { runBlocking } from "../../src/base/steps.ts"
import { VPN_BYPASS_MARK } from "../../src/kernel/firewall/reply-routes.ts"
import { LinuxKernel } from "../../src/kernel/linux-kernel.ts"
import type { FirewallState } from "../../src/model/kernel/firewall.ts"
import { TestHost } from "../support/host.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"

const SUBNET = "172.18.0.0/16"
const BY_UPLINK = { client: "203.0.113.1", address: "192.168.1.51", server: "172.18.0.2", mark: 0 }
const PORT = 8080

describeUnless(NOT_ROOT, notInstalled("conntrack"))("the start of a VPN", () => {
  let host: TestHost
  let kernel: LinuxKernel
  let state: FirewallState

  const startKernel = () => host.enter(() => new LinuxKernel({ stateFile: host.file("/run/kernel.json") }))
  const apply = () => host.enter(() => runBlocking(kernel.applyFirewall(state)))
  const mark = () => Number(/mark=(\d+)/.exec(host.run(`conntrack -L -p udp --dport ${PORT}`))![1])

  function track({ client, address, server, mark }: typeof BY_UPLINK): void {
    const seenAs = server === address ? BY_UPLINK.address : client
    host.run(`conntrack -I -p udp -t 600 -m ${mark} -s ${client} -d ${address} --sport 5000 --dport ${PORT}
      -r ${server} -q ${seenAs} --reply-port-src 80 --reply-port-dst 5000`)
  }

  beforeEach(async () => {
    host = await TestHost.start("host")
    host.sh(`set -e; device() { ip link add $1 up type veth peer name $1-p; ip link set $1-p up; ip addr add $2 dev $1; }
      device eth0 192.168.1.51/24; device vpn0 198.18.0.2/24; device ovl_gwbridge 172.18.0.1/16; device br0 172.17.0.1/16
      ip addr add 198.51.100.7/32 dev lo; ip route add default via 192.168.1.1
      for prefix in default 10.8.0.0/16 ${SUBNET}; do ip route add $prefix dev vpn0 table 52; done
      ip rule add pref 5270 table 52`)
    kernel = startKernel()
    const egress = { subnet: SUBNET, guarded: [], vxlanPort: 4789, published: [] }
    state = { vxlan: null, egress, vpns: [kernel.vpn(4)!], localSubnets: [SUBNET] }
  })
  afterEach(() => {
    kernel.close()
    return host.close()
  })

  test("marks a connection by the uplink, and keeps the bits of other programs", () => {
    track({ ...BY_UPLINK, mark: 5 })
    apply()
    expect(mark()).toBe(VPN_BYPASS_MARK + 5)
  })

  test.each([
    ["from a peer in the VPN", { client: "10.8.0.5" }],
    ["to the VPN's address", { address: "198.18.0.2" }],
    ["to an address on lo, which the VPN's server may route to this host", { address: "198.51.100.7" }],
    ["to the former address of a VPN", { address: "198.19.0.2" }],
    ["with the mark of another uplink", { mark: 0x10000000 }],
    ["to a container on another program's bridge", { server: "172.17.0.2" }],
    ["from a workload to the outside", { client: "172.18.0.2", address: "203.0.113.1", server: "203.0.113.1" }],
  ])("does not mark a connection %s", (_, difference) => {
    const connection = { ...BY_UPLINK, ...difference }
    track(connection)
    apply()
    expect(mark()).toBe(connection.mark)
  })

  test("marks a connection although a daemon has stopped while it listed them", () => {
    track(BY_UPLINK)
    host.enter(() => {
      const steps = kernel.applyFirewall(state)
      let step = steps.next()
      while (!step.done && !host.run("ip rule").includes("suppress")) step = steps.next(step.value.blocking())
      steps.return(false)
    })
    const whenStopped = mark()
    kernel.close()
    kernel = startKernel()
    const isRepairDue = host.enter(() => runBlocking(kernel.firewallDifference(state))).length > 0
    apply()
    expect({ whenStopped, isRepairDue, afterRepair: mark() }).toEqual({
      whenStopped: 0,
      isRepairDue: true,
      afterRepair: VPN_BYPASS_MARK,
    })
  })
})
