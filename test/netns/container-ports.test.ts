/** The table that binds the ports of containers, on a bridge like Docker's. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { LinuxKernel } from "../../src/kernel/linux-kernel.ts"
import { TestHost } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"
import { until } from "../support/wait.ts"

const PORT = { device: "veth1", mac: "02:42:ac:12:00:02", addresses: ["172.18.0.2", "fd00:18::2"] }

describeAsRoot("the port of a container", () => {
  let host: TestHost
  let container: TestHost
  let kernel: LinuxKernel
  const pings = (options: string) => container.try(`ping -c1 ${options} 172.18.0.1`).status === 0

  beforeEach(async () => {
    ;[host, container] = await Promise.all([TestHost.start("host"), TestHost.start("container")])
    host.connect(PORT.device, container, `eth1 address ${PORT.mac}`)
    host.sh(`ip link add docker_gwbridge up address 02:42:00:00:00:01 type bridge
      ip addr add 172.18.0.1/16 dev docker_gwbridge; ip link set veth1 master docker_gwbridge`)
    container.sh("for each in 172.18.0.2/16 172.18.0.99/16 fd00:18::2/64; do ip addr add $each dev eth1; done")
    kernel = host.enter(() => new LinuxKernel({ stateFile: host.file("/run/kernel.json") }))
    expect(pings("-w20")).toBe(true)
  })
  afterEach(async () => {
    kernel.close()
    await Promise.all([host.close(), container.close()])
  })

  test("is found with its first addresses, also if the container marks its end as ovl's", () => {
    container.run(`ip link set eth1 alias ovl:${"a".repeat(64)}`)
    const port = { device: PORT.device, bridge: "docker_gwbridge" }
    expect(kernel.containerPorts.interfacesOf(container.netns)).toMatchObject([{ addresses: PORT.addresses, port }])
  })

  test("reaches the host during a start only if it is admitted", () => {
    kernel.containerPorts.ensure({ bound: [], admitted: [] })
    const unknown = pings("-W0.2")
    kernel.containerPorts.ensure({ bound: [], admitted: kernel.containerPorts.livePorts() })
    expect({ unknown, admitted: pings("-w20") }).toEqual({ unknown: false, admitted: true })
  })

  test("holds its datagrams behind a gate, without an error, and delivers them when the gate opens", async () => {
    const counters = "udp dport 7 counter; udp dport 9 counter"
    host.run(["nft", `table inet seen { chain in { type filter hook input priority 0; ${counters}; }; }`])
    host.run("ip addr add fd00:18::1/64 dev docker_gwbridge nodad")
    const arrivals = () =>
      [...host.run("nft list table inet seen").matchAll(/packets (\d+)/g)].map(([, n]) => Number(n))
    container.sh("ip addr add fd00:18::3/128 dev eth1 nodad; ip neighbour flush all")
    // The kernel would give up on a neighbour after three seconds.
    container.run("sysctl -qw net.ipv4.neigh.eth1.mcast_solicit=100 net.ipv6.neigh.eth1.mcast_solicit=100")
    kernel.containerPorts.setGate(container.netns, [])
    container.run(["bash", "-ec", "echo >/dev/udp/172.18.0.1/7; echo >/dev/udp/fd00:18::1/9"])
    const held = { answers: pings("-W0.2"), arrivals: arrivals() }
    kernel.containerPorts.setGate(container.netns, [PORT.device])
    await until(() => arrivals().every((count) => count === 1), "both datagrams arrive")
    expect(held).toEqual({ answers: false, arrivals: [0, 0] })
  })

  test("passes only the addresses that it is bound to, which are read back", () => {
    const state = { bound: [PORT], admitted: [PORT.device] }
    kernel.containerPorts.ensure(state)
    expect({ own: pings("-w20"), second: pings("-W0.2 -I 172.18.0.99") }).toEqual({ own: true, second: false })
    expect(kernel.containerPorts.installed()).toEqual(state)
    expect(kernel.containerPorts.ensure(state)).toBe(false)
  })
})
