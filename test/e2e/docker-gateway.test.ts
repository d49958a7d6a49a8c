/** A container's interface on docker_gwbridge works like its interface on a bridge network, and opens nothing else. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { OUTSIDE, OUTSIDE_UNDERLAY, switchPortOf } from "../support/cluster.ts"
import { DockerGateway } from "../support/docker-gateway.ts"
import { whyNoDocker } from "../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../support/docker-lab.ts"
import { ListeningClients } from "../support/listening-clients.ts"
import { describeUnless, notInstalled } from "../support/needs.ts"
import { until } from "../support/wait.ts"

setDefaultTimeout(DOCKER_TEST_MS)

const LARGE_BYTES = 200_000

describeUnless(whyNoDocker(), notInstalled("python3", "nft"))("the interface on docker_gwbridge", () => {
  let lab: DockerGateway

  beforeAll(async () => {
    lab = await DockerGateway.start("--userland-proxy=false")
    await lab.createNetwork("shop", "--subnet 10.65.1.0/24")
    lab.docker.run("web", "--network shop -p 8080:80 -p 8081:81 -p 8090-8092:90-92 -p 127.0.0.1:8082:82 --expose 83")
    lab.docker.run("app", "--network shop")
    for (const port of [80, 83, 92]) await lab.listen("web", lab.addressOf("web", "shop"), port)
    await lab.listen("web", lab.gatewayAddressOf("web"), 81)
    await lab.listen("web", "0.0.0.0", 82)
    await lab.listen(lab.outside, OUTSIDE, 80)
  })
  afterAll(() => lab?.close())

  test("a server on the network's address answers at its published ports, and sees the client's address", () => {
    const [single, ofRange] = [8080, 8092].map((port) => lab.exchange(lab.outside, lab.node.address, port))
    const answered = { result: "answered", seenAs: OUTSIDE_UNDERLAY }
    expect({ single, ofRange }).toMatchObject({ single: answered, ofRange: answered })
  })

  test("a server on the address of docker_gwbridge still answers", () => {
    expect(lab.call(lab.outside, 8081)).toBe("answered")
  })

  test("a published port answers beside a VPN whose routing table takes everything, also on an open connection", async () => {
    lab.docker.run("news", "--network shop -p 8085:80")
    const netns = `/proc/${lab.docker.pidOf("news")}/ns/net`
    using earlier = await ListeningClients.connect(
      lab.node.machine,
      netns,
      lab.outside,
      [[OUTSIDE, lab.node.address, 8085]],
      { keepsAlive: true },
    )
    using vpn = new DisposableStack()
    vpn.defer(() => lab.node.machine.sh("ip rule del pref 5270; ip link del vpn0"))
    lab.node.machine.sh(`set -e; ip link add vpn0 up type veth peer name vpn1; ip link set vpn1 up
      ip route add default dev vpn0 table 52; ip rule add pref 5270 lookup 52`)
    await until(() => lab.node.machine.run("ip rule").includes("4795"), "the daemon has seen the VPN")
    expect(lab.call(lab.outside, 8080)).toBe("answered")
    await earlier.announce()
  })

  test("an unpublished port on the network's address stays closed to the host", () => {
    expect(lab.exchange(lab.node.machine, lab.gatewayAddressOf("web"), 83).result).toBe("refused")
  })

  test("a neighbour and the container itself reach a published port at the host's address", () => {
    const results = { neighbour: lab.call("app", 8080), itself: lab.call("web", 8080) }
    expect(results).toEqual({ neighbour: "answered", itself: "answered" })
  })

  test("a neighbour reaches no port directly, and none that is published on 127.0.0.1", () => {
    const direct = lab.exchange("app", lab.gatewayAddressOf("web"), 81).result
    // The container sends its packets for 127.0.0.1 to the host.
    const gateway = /via (\S+)/.exec(lab.docker.inside("app", "ip route").stdout)![1]
    lab.docker.run("rerouted", "--network shop")
    lab.node.machine.sh(`nsenter -n -t ${lab.docker.pidOf("rerouted")} sh -ec '
      sysctl -qw net.ipv4.conf.all.route_localnet=1; ip addr flush dev lo; ip route add 127.0.0.1 via ${gateway}'`)
    const loopback = lab.exchange("rerouted", "127.0.0.1", 8082).result
    const ofHost = lab.exchange(lab.node.machine, "127.0.0.1", 8082).result
    expect({ direct, loopback, ofHost }).toEqual({ direct: "dropped", loopback: "dropped", ofHost: "answered" })
  })

  test("a container with closed egress does not reach a neighbour's published port", async () => {
    await lab.createNetwork("vault", "--subnet 10.65.2.0/24 --closed-egress")
    lab.docker.run("closed", "--network vault")
    expect(lab.call("closed", 8080)).toBe("dropped")
  })

  test("large transfers pass an uplink that drops full packets, in both directions and at a published port", () => {
    const port = switchPortOf(lab.node.address)
    lab.node.machine.run("ip link set eth0 mtu 1400")
    lab.cluster.underlay.run(`ip link set ${port} gso_max_segs 1`)
    const outgoing = lab.exchange("app", OUTSIDE, 80, LARGE_BYTES).result
    const incoming = lab.exchange(lab.outside, lab.node.address, 8081, LARGE_BYTES).result
    lab.node.machine.run("ip link set eth0 mtu 1500")
    expect({ outgoing, incoming }).toEqual({ outgoing: "answered", incoming: "answered" })
  })

  test("a network's MTU limits the segments to the outside while it has a container here", async () => {
    const segmentOf = (container: string) => lab.exchange(container, OUTSIDE, 80).mss!
    const full = segmentOf("app")
    await lab.createNetwork("narrow", "--subnet 10.65.3.0/24 --mtu 1300")
    lab.docker.run("narrow", "--network narrow")
    expect(segmentOf("narrow")).toBe(full - 200)
    lab.docker.docker("rm -f narrow")
    await until(() => segmentOf("app") === full, "the segments have their former size")
  })

  test("a container gets its table back after a flush of its rules", async () => {
    lab.node.machine.run(`nsenter -n -t ${lab.docker.pidOf("web")} nft delete table inet ovl-gwbridge`)
    await lab.untilAnswered(lab.outside, 8080)
    expect(lab.problems("docker_gwbridge_failed")).toEqual([])
  })

  test("`down` leaves no rule on the host or in a container", async () => {
    const hasRules = () => ({ host: lab.ownRules().length > 0, container: lab.ownRules("web").length > 0 })
    expect(hasRules()).toEqual({ host: true, container: true })
    lab.node.ovl("down")
    const left = hasRules()
    await lab.node.resume()
    expect(left).toEqual({ host: false, container: false })
    await lab.untilAnswered("app", 8080)
  })
})
