/** A host that is a member, through the life of its node and beside other firewalls. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { readGreeting } from "../../../src/lab/verify/test-listeners.ts"
import type { TraceView } from "../../../src/model/diagnostics/trace.ts"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { DockerHost, whyNoDocker } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../../support/docker-lab.ts"
import { keepersOf } from "../../support/keeper.ts"
import { describeAsRoot, testUnless } from "../../support/needs.ts"
import { eventually, until, WAIT_TIMEOUT_MS } from "../../support/wait.ts"

const OWN = ["10.65.10.9", "fd00:65::9"]
const FAR = ["10.65.10.3", "fd00:65::3"]
const ATTACH = `attach --network red --host --ip ${OWN[0]} --ip6 ${OWN[1]} --expose 9100`
const SILENCE_MS = 300

let cluster: TestCluster
let one: TestNode
let two: TestNode

const keyFile = () => join(cluster.scratch, "key")
const leftOver = () => two.machine.sh("ip link; nft list ruleset").match(/ovlh-|ovl-host/g)

function listenOnHost(port: number): Disposable {
  const socket = { open: (peer: Bun.Socket) => void peer.end("host\n"), data: () => {} }
  const listener = two.machine.enter(() => Bun.listen({ hostname: "::", port, socket }))
  return { [Symbol.dispose]: () => listener.stop(true) }
}

const greeting = (address: string, port: number, timeoutMs: number) =>
  readGreeting(one.machine.file("/run/netns/ovl-far"), address, port, timeoutMs)

/** In both families: the host reaches the member, which reaches the exposed port and no other. */
async function expectMember(): Promise<void> {
  using _exposed = listenOnHost(9100)
  using _closed = listenOnHost(22)
  for (const address of FAR) await until(() => two.machine.try(`ping -c1 -W1 ${address}`).status === 0, "it answers")
  for (const address of OWN) {
    expect(await greeting(address, 9100, WAIT_TIMEOUT_MS)).toBe("host")
    expect(await greeting(address, 22, SILENCE_MS)).toBeNull()
  }
}

describeAsRoot("a host that is a member", () => {
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["one", "two"] })
    ;[one, two] = cluster.nodes as [TestNode, TestNode]
    one.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65::/64")
    one.ovl(`run -d --network red --name far --ip ${FAR[0]} --ip6 ${FAR[1]}`)
    writeFileSync(keyFile(), "a passphrase for the test\n", { mode: 0o600 })
    one.ovl(`backup save ${join(cluster.scratch, "before")} --passphrase-file ${keyFile()}`)
  })
  afterAll(() => cluster.close())

  test("is refused where the guard cannot be written, and loses its interface when that happens later", async () => {
    const holdTable = async (before: string) => {
      const owner = two.machine.start("nft -i")
      owner.write(`${before}add table inet ovl-host { flags owner; }\n`)
      await until(
        () => two.machine.try("nft list table inet ovl-host").stdout.includes("flags owner"),
        "another program has the table",
      )
      return owner
    }
    let owner = await holdTable("")
    expect(two.try(ATTACH).stderr).toContain("cannot guard the host")
    expect(two.machine.run("ip link")).not.toContain("ovlh-")
    owner.closeInput()
    await owner.ended
    two.ovl(ATTACH)
    owner = await holdTable("delete table inet ovl-host; ")
    await until(() => !two.machine.run("ip link").includes("ovlh-"), "the interface is gone")
    expect(JSON.stringify(two.status().problems)).toContain("cannot guard the host")
    owner.closeInput()
    await expectMember()
  })

  test("works with the policy DROP of iptables", async () => {
    const underlay = "-A INPUT -i eth0 -j ACCEPT"
    two.machine.sh(
      `for each in iptables ip6tables; do $each ${underlay}; $each -P INPUT DROP; $each -P FORWARD DROP; done`,
    )
    await expectMember()
    two.machine.sh("for each in iptables ip6tables; do $each -P INPUT ACCEPT; done")
  })

  test("is a client and a member of a service", async () => {
    using _exposed = listenOnHost(9100)
    two.ovl("service create metrics --network red --port 80:9100 --select two --interval 100ms")
    const { vip, vip6 } = two.get<{ vip: string; vip6: string }>("services/metrics")
    const isAnswered = async () => (await greeting(vip, 80, SILENCE_MS)) === "host"
    await eventually("the host passes its check", isAnswered, WAIT_TIMEOUT_MS)
    expect(await greeting(vip6, 80, WAIT_TIMEOUT_MS)).toBe("host")
    for (const address of [vip, vip6])
      expect(await readGreeting(`/proc/self/fd/${two.machine.fd}`, address, 80, WAIT_TIMEOUT_MS)).toBe("host")
    expect(one.ovl("trace two metrics")).toContain("leads to two at")
    two.ovl("service rm metrics")
  })

  testUnless(whyNoDocker())(
    "beside Docker, its bridge is closed both ways and its containers can be members",
    async () => {
      const docker = new DockerHost(two)
      try {
        await docker.start()
        docker.importImage()
        await docker.hasNetwork("red")
        docker.docker(`run -d --name bridged -p 9100:80 busybox httpd -f`)
        docker.run("member", "--network red")
        expect(await readGreeting(one.machine.file("/run/netns/ovl-far"), two.address, 9100, WAIT_TIMEOUT_MS)).toBe("")
        expect(await greeting(OWN[0]!, 9100, SILENCE_MS)).toBeNull()
        expect([docker.pings("bridged", FAR[0]!), docker.pings("member", OWN[0]!)]).toEqual([false, true])
        docker.docker("rm -f bridged member")
        await expectMember()
      } finally {
        await docker.close()
      }
    },
    DOCKER_TEST_MS,
  )

  test("joins a further network by connect, and follows its MTU", async () => {
    two.ovl("network create a-network-with-a-long-name --subnet 10.67.0.0/24")
    two.ovl("network connect a-network-with-a-long-name two")
    const { ifname } = two.endpoint("two.a-network-with-a-long-name")
    two.machine.run("ip link set eth0 mtu 1400")
    await until(() => two.machine.run(`ip link show ${ifname}`).includes("mtu 1350"), "the MTU follows")
    two.machine.run("ip link set eth0 mtu 1500")
    two.ovl("network disconnect a-network-with-a-long-name two")
    expect(leftOver()).not.toBeNull()
    expect(two.machine.sh("ip link; nft list ruleset")).not.toContain(ifname)
  })

  test("reaches members of a secure network without IPv4, on both nodes", async () => {
    two.ovl("network create six --subnet fd00:6::/64 --secure")
    one.ovl("run -d --network six --name remote")
    two.ovl("run -d --network six --name local")
    two.ovl("attach --network six --host --name host6 --label role=proxy")
    expect(one.endpoint("host6").labels).toEqual({ role: "proxy" })
    for (const pair of ["host6 remote", "remote host6", "host6 local", "local host6"])
      expect([pair, two.json<TraceView>(`trace ${pair}`).hops.filter(({ ok }) => !ok)]).toEqual([pair, []])
    one.ovl("rm --force remote")
    two.ovl("rm --force local")
    two.ovl("network rm --force six")
    await until(
      () => !two.machine.sh("ip link; nft list ruleset").includes("ovlh-six"),
      "the network has left the host",
    )
  })

  test("sends nothing for a secure network by another route, also without its interface", async () => {
    const subnets = { "10.68.0.7": "10.68.0.0/24", "fd00:68::7": "fd00:68::/64" }
    two.ovl(`network create sealed --secure --subnet ${Object.values(subnets).join(" --subnet ")}`)
    // The remedy of the guide for the time before the daemon starts is no overlap.
    two.machine.run("ip route add unreachable 10.68.0.0/24 metric 2147483647")
    const { stderr } = two.try("attach --network sealed --host")
    expect(stderr).toContain("sends packets for fd00:68::/64 unencrypted")
    await two.stop()
    two.machine.sh(`ip link del ovlh-sealed; ip route del unreachable 10.68.0.0/24
      ip addr add fd00:1::52/64 dev eth0 nodad; ip route add fd00:68::/48 via fd00:1::1`)
    cluster.outside.sh(
      `ip addr add fd00:1::1/64 dev eth0 nodad; ip addr add 10.68.0.7 dev lo; ip addr add fd00:68::7 dev lo`,
    )
    const leaving = () => Object.keys(subnets).filter((to) => two.machine.try(`ping -c1 -W1 ${to}`).status === 0)
    expect(leaving()).toEqual([])
    two.machine.run("nft delete table inet ovl-host")
    expect(leaving()).toEqual([])
    // The copy of the guard ends with its keeper.
    two.machine.run(["kill", ...keepersOf(two.machine)])
    await until(() => leaving().length === 2, "they leave without the guard")
    await two.resume()
    two.ovl("network rm --force sealed")
  })

  test("keeps its interface over a restart, and gets it back after a reboot without a server", async () => {
    const index = () => two.machine.run("ip -o link show ovlh-red").split(":")[0]
    const before = index()
    await two.resume()
    expect(index()).toBe(before)
    await one.stop()
    await cluster.powerOff(two)
    await cluster.powerOn(two)
    await two.resume()
    await expectMember()
    await one.serve()
  })

  test("stays a member after the restore of a backup from before its attach", async () => {
    await one.stop()
    one.machine.run(`rm -r ${one.dataDir}`)
    await one.serve({ extra: ["--restore", join(cluster.scratch, "before"), "--passphrase-file", keyFile()] })
    await until(() => one.ovl("endpoint ls").includes("host 9100/tcp"), "the node has reported its endpoint")
    await expectMember()
  })

  test("a server is a member again after the restore of its backup on a new machine", async () => {
    const backup = join(cluster.scratch, "with-server")
    one.ovl("attach --network red --host --ip 10.65.10.8")
    one.ovl(`backup save ${backup} --passphrase-file ${keyFile()}`)
    await cluster.powerOff(one)
    rmSync(one.dataDir, { recursive: true })
    await cluster.powerOn(one)
    await one.serve({ extra: ["--restore", backup, "--passphrase-file", keyFile()] })
    await until(() => one.machine.try(`ping -c1 -W1 ${OWN[0]}`).status === 0, "the hosts reach each other")
    one.ovl("detach one")
    one.ovl(`run -d --network red --name far --ip ${FAR[0]} --ip6 ${FAR[1]}`)
  })

  test("down removes the interface and the guard until the next start, and leave for good", async () => {
    two.ovl("down")
    expect(leftOver()).toBeNull()
    await two.resume()
    await expectMember()
    two.ovl("leave")
    expect(leftOver()).toBeNull()
    expect(one.ovl("endpoint ls -q")).toBe("far")
  })
})

describeAsRoot("a host on a secure network", () => {
  let own: TestCluster
  afterAll(() => own.close())

  test("is warned by `ovl down`, until it has the routes that the warning names", async () => {
    own = await TestCluster.start({ nodes: ["n1"] })
    const node = own.node("n1")
    node.ovl("network create sealed --secure --subnet 10.68.0.0/24 --subnet fd00:68::/64")
    node.ovl("attach --network sealed --host")
    const { stderr } = node.try("down --quiet")
    expect(stderr).toContain("sends packets for 10.68.0.0/24, fd00:68::/64 unencrypted")
    node.machine.sh(/ip route add.*/.exec(stderr)![0])
    await node.serve()
    await until(() => node.machine.run("ip link").includes("ovlh-sealed"), "the host is attached again")
    await node.stop()
    expect(node.try("down").stderr).not.toContain("unencrypted")
  })
})
