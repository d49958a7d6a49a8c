/** Names in CNI containers and at the gateway, over flushed rules, restarts of the daemon and `ovl down`. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { addressesIn, ask, probeServers } from "../support/dns.ts"
import { CniNetwork } from "../support/libcni.ts"
import { describeAsRoot } from "../support/needs.ts"
import { ServicePeer, targetsOf } from "../support/service-peer.ts"
import { eventually, WAIT_TIMEOUT_MS, until } from "../support/wait.ts"

setDefaultTimeout(120_000)

const GATEWAYS = ["10.65.10.1", "fd00:65:10::1"]
const ADDRESS = "10.65.10.2"
const NETNS = "/run/netns/box"
const ALIASES = [...Array.from({ length: 40 }, (_, at) => `site${at}`), "_db._tcp", `${"long.".repeat(40)}example`]

describeAsRoot("names of a CNI container", () => {
  let cluster: TestCluster
  let node: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"] })
    node = cluster.node("n1")
    node.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65:10::/64")
    node.machine.sh("mount -t tmpfs cni /etc/cni && mount -t tmpfs opt /opt && ip netns add box")
    node.ovl("install cni")
    const plugin = { type: "ovl", redirectDns: true, capabilities: { aliases: true } }
    const red = new CniNetwork(node.machine, JSON.stringify({ cniVersion: "1.0.0", name: "red", plugins: [plugin] }))
    red.add({ id: "box", netns: NETNS, ifname: "eth0", capabilities: { aliases: { red: [...ALIASES, "*.example"] } } })
  })
  afterAll(() => cluster.close())

  const inside = (line: string) => node.machine.run(`nsenter --net=${NETNS} ${line}`).trim()
  const resolve = async (name: string, server = GATEWAYS[0]!) =>
    addressesIn(await ask(node.machine.file(NETNS), server, name, "A", { timeoutMs: 3_000 }).catch(String))
  const isRedirected = () =>
    eventually(
      "queries to 127.0.0.1 are answered",
      async () => (await resolve("site0", "127.0.0.1"))[0] === ADDRESS,
      WAIT_TIMEOUT_MS,
    )
  const probe = (waitMs: number) => probeServers(node.machine.file(NETNS), GATEWAYS, "site0", waitMs)
  const allAre = (outcome: string) =>
    eventually(`all are ${outcome}`, async () => (await probe(1_000)).every((each) => each === outcome), 40_000)
  const omissions = () => node.status().problems.filter(({ code }) => code === "aliases_omitted")

  test("every alias resolves, and status names the one that DNS cannot express", async () => {
    for (const alias of ALIASES) expect([alias, await resolve(alias)]).toEqual([alias, [ADDRESS]])
    expect(omissions()).toMatchObject([{ message: expect.stringContaining('1 of its aliases, such as "*.example"') }])
  })

  test("a service on port 53 gets its queries, also from the container, and refuses them without a member", async () => {
    const vips = ["10.65.10.53", "fd00:65:10::53"]
    const box = await ServicePeer.start(node, "box", "box", [])
    const member = await ServicePeer.run(node, "member", "--network red", [53])
    const answersFor = async (client: ServicePeer) => {
      const answers: string[] = []
      for (const target of targetsOf(vips, 53)) answers.push(...(await client.ask(target)))
      return answers.map((answer) => answer.split(" ")[0])
    }
    node.ovl(`service create dns --network red --port 53 --port 53/udp --check none --vip ${vips.join(" --vip ")}`)
    for (const client of [member, box]) expect(await answersFor(client)).toEqual(Array(4).fill("ECONNREFUSED"))
    node.ovl("service update dns --select member")
    expect(await answersFor(box)).toEqual(Array(4).fill("member"))
    node.ovl("service rm dns")
    expect(inside("nft list ruleset")).not.toContain(vips[0]!)
    await Promise.all([box.stop(), member.stop()])
    node.ovl("rm --force member")
  })

  test("the gateway refuses no query while the daemon restarts, but does when it stays down", async () => {
    await allAre("answered")
    await node.stop("SIGKILL")
    const during = await probe(300)
    await allAre("refused")
    await node.resume()
    expect(during).toEqual(["silence", "silence", "silence", "silence"])
    expect(omissions()).toHaveLength(1)
  })

  test("a later daemon restores a flushed redirect", async () => {
    const before = inside("nft list ruleset")
    inside("nft flush ruleset")
    await isRedirected()
    expect(inside("nft list ruleset")).toBe(before)
  })

  test("nft loads the gateway's rules as it prints them", () => {
    const list = (family: string) =>
      node.machine.run(`ip netns exec ${node.hidden("red")} nft -s list table ${family} ovl_dns`)
    const load = `echo '${list("ip")}${list("ip6")}' | nft -f - && nft list sets`
    expect(node.machine.run(["unshare", "-n", "sh", "-c", load]).match(/set lease/g)).toHaveLength(2)
  })

  test("ovl down leaves nothing in the container, and the next start brings the redirect back", async () => {
    node.ovl("down")
    expect([inside("nft list ruleset"), inside("sysctl -n net.ipv4.conf.all.route_localnet")]).toEqual(["", "0"])
    await node.resume()
    await isRedirected()
  })

  test("takes over a redirect that is not in its list, as after an upgrade from 0.2.0", async () => {
    await node.stop()
    node.machine.run(`rm -r ${node.dataDir}/containers`)
    await node.resume()
    await until(() => node.machine.try(`ls ${node.dataDir}/containers/dns-redirects`).stdout !== "", "it is listed")
    inside("nft flush ruleset")
    await isRedirected()
  })
})
