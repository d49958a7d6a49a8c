/** ovl beside other programs of its host: it takes neither their subnets nor their forwarding, and starts none of them. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { DockerHost, whyNoDocker } from "../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../support/docker-lab.ts"
import { until } from "../support/wait.ts"
import { describeAsRoot, describeUnless, notInstalled, testUnless } from "../support/needs.ts"
import { reboot } from "../support/reboot.ts"

setDefaultTimeout(DOCKER_TEST_MS)

const NODE6 = "2001:db8:1::51"
const OUTSIDE6 = "2001:db8:1::1"
/** Takes the socket from its activator, and prints the first line of each request. */
const ACTIVATED_SERVICE = `import socket
listener = socket.socket(fileno=3)
print("started", flush=True)
while True: print(listener.accept()[0].recv(999).split(b"\\r")[0], flush=True)`

/** One node with IPv6 and a dual-stack network. The outside routes 2001:db8:8::/45 to it. */
async function startNode(): Promise<TestCluster> {
  const cluster = await TestCluster.start({ nodes: ["n1"] })
  const one = cluster.node("n1")
  one.machine.sh(`ip addr add ${NODE6}/64 dev eth0 nodad; ip route add default via ${OUTSIDE6}`)
  cluster.outside.sh(`ip addr add ${OUTSIDE6}/64 dev eth0 nodad; ip route add 2001:db8:8::/45 via ${NODE6}`)
  one.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65:10::/64")
  return cluster
}

const forwarding = ({ machine }: TestNode) =>
  machine.run("sysctl -n net.ipv6.conf.all.forwarding net.ipv6.conf.eth0.accept_ra").trim().replace("\n", " ")
const gatewayOf = (node: TestNode, workload: string) => node.endpoint(workload).egress?.gateway

describeUnless(whyNoDocker())("beside Docker", () => {
  let cluster: TestCluster
  let one: TestNode
  let docker: DockerHost
  beforeAll(async () => {
    cluster = await startNode()
    one = cluster.node("n1")
    docker = new DockerHost(one)
    await docker.start()
    docker.importImage()
    await docker.hasNetwork("red")
  })
  afterAll(async () => {
    await docker.close()
    await cluster.close()
  })

  test("a container on a later IPv6 network reaches the outside, during a workload and after it", async () => {
    one.ovl("run -d --network red --name web")
    docker.docker("network create --ipv6 --subnet 2001:db8:8::/64 --subnet 172.30.0.0/16 six")
    docker.run("box", "--network six")
    await until(() => docker.pings("box", OUTSIDE6), "the container reaches the outside", 30_000)
    // Following the new bridge is not reported as a repair of the rules.
    expect(one.daemon?.stderr).not.toContain("OVL-GUARD")
    one.ovl("rm --force web")
    expect([forwarding(one), docker.pings("box", OUTSIDE6)]).toEqual(["1 2", true])
    docker.removeContainers()
  })

  test("after a reboot, the egress bridge avoids the subnet of a Docker that has not started yet", async () => {
    docker.docker("network create --subnet 172.18.0.0/16 --opt com.docker.network.bridge.name=theirs theirs")
    await docker.stop()
    await one.stop()
    await reboot(one)
    one.machine.run("ip link del theirs")
    await one.resume()
    one.ovl("run -d --network red --name early")
    expect(gatewayOf(one, "early")).toBe("172.19.0.1")
  })

  test("down --all says that a stopped Docker keeps the networks", () => {
    expect(one.try("down --all").stderr).toContain("still has ovl's networks: start it")
  })
})

describeAsRoot("beside other programs", () => {
  let cluster: TestCluster
  let one: TestNode
  beforeAll(async () => {
    cluster = await startNode()
    one = cluster.node("n1")
  })
  afterAll(() => cluster.close())

  /** A namespace behind a device of the host, with the subnet 2001:db8:NUMBER::/64. */
  const addSite = (name: string, number: number, kind: "bridge" | "veth") => {
    const port = kind === "bridge" ? `${name}-port` : name
    one.machine.sh(`set -e; ip netns add ${name}; ip link add ${port} up type veth peer name eth0 netns ${name}
      ${kind === "bridge" ? `ip link add ${name} up type bridge; ip link set ${port} master ${name}` : ""}
      ip addr add 2001:db8:${number}::1/64 dev ${name} nodad; ip -n ${name} link set eth0 up
      ip -n ${name} addr add 2001:db8:${number}::2/64 dev eth0 nodad
      ip -n ${name} route add default via 2001:db8:${number}::1`)
  }
  const reachesOutside = (site: string) =>
    one.machine.try(`ip netns exec ${site} ping -c1 -W1 ${OUTSIDE6}`).status === 0

  test("a bridge that was there without forwarding gets none, and a later one does", async () => {
    addSite("closed", 8, "bridge")
    one.ovl("run -d --network red --name web")
    addSite("later", 9, "bridge")
    await until(() => reachesOutside("later"), "the later bridge is forwarded")
    expect(reachesOutside("closed")).toBe(false)
    one.machine.run("ip link del later")
    one.ovl("rm --force web")
    expect(forwarding(one)).toBe("0 1")
  })

  testUnless(notInstalled("nft"))("a later device that a native rule accepts is forwarded, and stays so", async () => {
    one.ovl("run -d --network red --name web")
    addSite("wg7", 9, "veth")
    addSite("unnamed", 10, "veth")
    one.machine.sh(`nft 'table inet vpn {
      chain peers { iifname "wg*" counter accept; iifname unnamed ip saddr 10.8.0.0/24 accept; }
      chain input { type filter hook input priority 0; iifname unnamed accept; }
      chain routed { type filter hook forward priority 0; jump peers; iifname != unnamed accept; oif unnamed drop; }
    }
    table inet off { flags dormant; chain routed { type filter hook forward priority 0; iifname unnamed accept; }; }'`)
    await until(() => reachesOutside("wg7"), "the device is forwarded", 60_000)
    expect(one.machine.run("ip6tables -S OVL-GUARD")).not.toContain("unnamed")
    one.ovl("rm --force web")
    expect([forwarding(one), reachesOutside("wg7")]).toEqual(["1 2", true])
    one.machine.sh(`nft delete table inet vpn; nft delete table inet off; ip link del wg7; ip link del unnamed
      sysctl -w net.ipv6.conf.all.forwarding=0 net.ipv6.conf.eth0.accept_ra=1`)
  })

  test("ovl down leaves forwarding on for a later device whose packets a rule accepts", async () => {
    one.ovl("run -d --network red --name web")
    addSite("vpn", 9, "veth")
    one.machine.sh("ip6tables -I FORWARD -i vpn -j ACCEPT; ip6tables -I FORWARD -o vpn -j ACCEPT")
    one.ovl("rm --force web")
    one.ovl("down")
    expect(forwarding(one)).toBe("1 2")
    await until(() => reachesOutside("vpn"), "the device is forwarded")
  })

  test("the hint for a clash moves the egress bridge, and it keeps that subnet over a reboot", async () => {
    await one.resume()
    const run = "run -d --network red --name kept --restart always -- sleep infinity"
    one.ovl(run)
    one.machine.run("ip route add 172.18.5.0/24 via 192.168.1.1")
    const clash = () => one.try("status --json").stdout.match(/egress_subnet_clash.*?"hint": ?"(.*?)"/s)?.[1]
    await until(() => clash() !== undefined, "the clash is reported", 60_000)
    expect(clash()).toStartWith("keep the route; remove all endpoints")
    one.ovl("rm --force kept")
    one.ovl(run)
    expect(gatewayOf(one, "kept")).toBe("172.19.0.1")
    await reboot(one)
    one.machine.run("ip route del 172.18.5.0/24")
    await one.resume()
    await until(() => one.try(`exec kept ping -c1 -W1 ${OUTSIDE}`).status === 0, "the workload is back", 60_000)
    expect(gatewayOf(one, "kept")).toBe("172.19.0.1")
  })

  testUnless(notInstalled("systemd-socket-activate"))(
    "a socket-activated Docker is used, and never started",
    async () => {
      const activate = ["systemd-socket-activate", "--listen=/run/docker.sock", "python3", "-Sc", ACTIVATED_SERVICE]
      const service = one.machine.start(activate)
      await until(
        () => one.machine.try("test -S /run/docker/plugins/ovl.sock").status === 0,
        "the daemon has found the socket",
        60_000,
      )
      expect(one.try("attach --network red --container docker:web").stderr).toContain("ovl does not start it")
      expect(service.stdout).toBe("")
      one.machine.try("curl -s --unix-socket /run/docker.sock http://docker/_ping")
      await service.waitForOutput("GET /events")
    },
  )
})
