/** Closed egress by address, with real packets of both families. Each test has a network of its own. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import {
  API,
  API6,
  answering,
  inNamespace,
  NAS,
  NAS6,
  OTHER,
  OTHER6,
  Outside,
  type Place,
  startServer,
  WATCHED,
} from "../support/outside.ts"
import { Flow } from "../support/service-ports.ts"
import { TapGuest } from "../support/tap-guest.ts"
import { until } from "../support/wait.ts"

const SENDER = ["bash", "-c", `while :; do echo >/dev/udp/${WATCHED}/9; echo sent; sleep 0.05; done`]
/** Prints the datagrams that it gets, and sends each line of its input to the last sender or to its arguments. */
const DATAGRAM_PROGRAM = `
import select, socket, sys
own, peer = socket.socket(type=socket.SOCK_DGRAM), (sys.argv[2], 5000)
own.bind((sys.argv[1], 5000))
print("ready")
while True:
    if own in select.select([own, sys.stdin], [], [])[0]:
        data, peer = own.recvfrom(99)
        print("got", data.decode())
    else:
        own.sendto((line := input()).encode(), peer)
        print("sent", line)`

let cluster: TestCluster
let node: TestNode
let outside: Outside

async function startNode(): Promise<void> {
  cluster = await TestCluster.start({ nodes: ["one"], start: false })
  outside = await Outside.start(cluster)
  node = cluster.node("one")
  await node.serve()
}

const netnsOf = (name: string) => `/run/netns/ovl-${name}`
const hasTable = () => node.machine.run("nft list tables").includes("ovl-edge")

function run(name: string, network: string, ...options: string[]): Place {
  node.ovl(["run", "-d", "--name", name, "--network", network, ...options])
  return inNamespace(node, netnsOf(name))
}

/** Creates a network with closed egress, and returns a workload of the same name on it. */
function runClosed(name: string, options = ""): Place {
  node.ovl(`network create ${name} --closed-egress ${options}`.trim())
  return run(name, name)
}

/** Returns the rule's id. */
const allow = (name: string, to: string) => node.ovl(`rule add ${name} --from ${name} --to ${to}`).trim()

function expectOnly(place: Place, allowed: string[], refused: string[] = []): void {
  expect(answering(place, allowed, refused)).toEqual(allowed)
}

const describeWithTools = describeUnless(NOT_ROOT, notInstalled("nft", "python3"))

describeWithTools("closed egress", () => {
  beforeAll(startNode)
  afterAll(() => cluster.close())

  test("net:outside opens the internet but not the LAN, which needs a rule by address", () => {
    const app = runClosed("lan", "--subnet 10.70.0.0/24 --subnet fd00:70::/64")
    const internet = [`${API}:80`, `${OTHER}:7/udp`, `[${API6}]:443`, `[${OTHER6}]:7/udp`]
    allow("lan", "net:outside")
    expectOnly(app, internet, [`${NAS}:443`, `[${NAS6}]:80`])
    allow("lan", "192.168.1.16/28 --port 79 --port 443")
    allow("lan", NAS6)
    expectOnly(app, [`${NAS}:443`, `[${NAS6}]:80`], [`${NAS}:80`, `${NAS}:7/udp`])
    node.ovl(`rule add lan --from idle --to ${WATCHED}`)
    expectOnly(run("idle", "lan"), [`${WATCHED}:80`], [...internet, `${NAS}:443`])
  })

  test("net:outside leaves out two ports of Azure's platform address, which a rule by address opens", async () => {
    // The address belongs to the cluster's outside host, and no test host has a way to another network.
    const platform = "168.63.129.16"
    outside.machine.run(`ip addr add ${platform} dev lo`)
    outside.machine.run([
      "nft",
      "table ip agent { chain in { type nat hook prerouting priority 0; tcp dport 32526 dnat to :443; }; }",
    ])
    await startServer(outside, [platform])
    const app = runClosed("azure")
    const open = [`${platform}:443`, `${platform}:7/udp`, `${API}:80`]
    const agent = [`${platform}:80`, `${platform}:32526`]
    allow("azure", "net:outside")
    expectOnly(app, open, agent)
    const { stdout, stderr } = node.try(`trace azure ${platform} --port 32526`)
    expect(stdout + stderr).toContain("neither a name nor net:outside opens this address")
    allow("azure", platform)
    expectOnly(app, agent)
  })

  test("net:outside follows the prefixes on the host's links", async () => {
    const app = runClosed("link")
    const isExcluded = () => node.machine.run("nft list chain inet ovl-edge only-outside").includes(OTHER)
    allow("link", "net:outside")
    node.machine.run(`ip route add ${OTHER}/32 dev eth0`)
    await until(isExcluded, "the table has the prefix")
    expectOnly(app, [`${API}:80`], [`${OTHER}:80`])
    node.machine.run(`ip route del ${OTHER}/32`)
    await until(() => !isExcluded(), "the table has lost the prefix")
    expectOnly(app, [`${OTHER}:80`])
  })

  test("a closed workload answers at published ports, and reaches them only by a rule", async () => {
    const app = runClosed("ports")
    await startServer(run("web", "ports", "-p", "8080:80", "-p", "8080:7/udp"))
    node.ovl("service create front --network ports --select web --port 80 -p 8081:80")
    const published = ["8080", "8080/udp", "8081"].map((port) => `${node.address}:${port}`)
    expectOnly(outside, published)
    expectOnly(app, [`${node.endpoint("web").ip!.split("/")[0]}:80`], published)
    allow("ports", `${node.address} --port 8080-8081 --port 8080/udp`)
    expectOnly(app, published)
  })

  test("a removed rule resets its connections, and no others", async () => {
    runClosed("narrow")
    const rule = allow("narrow", API)
    allow("narrow", OTHER)
    const client = { machine: node.machine, netns: netnsOf("narrow") }
    using ended = new Flow(client, API, 443)
    using kept = new Flow(client, OTHER, 443)
    const answers = async () => ({ ended: await ended.ask(), kept: await kept.ask() })
    expect(await answers()).toEqual({ ended: "hello", kept: "hello" })
    node.ovl(`rule rm ${rule}`)
    expect(await answers()).toEqual({ ended: "ECONNRESET", kept: "hello" })
  })

  test("a removed rule stops a server's datagrams to a silent client", async () => {
    const start = ({ machine, prefix = [] }: Place, own: string) =>
      machine.start([...prefix, "python3", "-uSc", DATAGRAM_PROGRAM, own, API])
    const server = start(outside, API)
    const client = start(runClosed("stream"), "0.0.0.0")
    const rule = allow("stream", `${API} --port 5000/udp`)
    await server.waitForOutput("ready")
    client.write("request\n")
    await server.waitForOutput("got request")
    node.ovl(`rule rm ${rule}`)
    server.write("refused\n")
    await server.waitForOutput("sent refused")
    allow("stream", `${API} --port 5000/udp`)
    server.write("allowed\n")
    await client.waitForOutput("got allowed")
    expect(client.stdout).not.toContain("got refused")
  })

  test("only --closed-egress closes, and a rule to any does not open", () => {
    node.ovl("network create asked --closed --flows")
    const app = run("asked", "asked")
    const targets = [`${API}:80`, `${NAS}:80`]
    allow("asked", "any")
    expectOnly(app, targets)
    node.ovl("network update asked --closed-egress")
    allow("asked", OTHER)
    expectOnly(app, [`${OTHER}:80`], targets)
    expect(node.ovl("flows asked") + node.ovl("rule suggest asked --refused")).not.toContain(API)
    node.ovl("network update asked --open-egress")
    expectOnly(app, targets)
  })

  test("a workload stays closed when its egress moves to the closed network", () => {
    node.ovl("network create first")
    node.ovl("network create moved --closed-egress")
    const app = run("moved", "first")
    allow("moved", API)
    node.ovl(`rule add first --from moved --to ${OTHER}`)
    node.ovl("network connect moved moved")
    expectOnly(app, [`${API}:80`], [`${OTHER}:80`])
    node.ovl("network disconnect first moved")
    expectOnly(app, [`${API}:80`], [`${OTHER}:80`])
  })

  test("the rules hold for a guest", async () => {
    node.ovl("network create vm --closed-egress --subnet 10.71.0.0/24")
    node.ovl("attach --network vm --tap vm1 --name vm --ip 10.71.0.7")
    const guest = await TapGuest.start(node.machine, { tap: "vm1", mac: node.endpoint("vm").mac })
    guest.sh("ip addr add 10.71.0.7/24 dev eth0; ip route add default via 10.71.0.1")
    allow("vm", API)
    expectOnly(inNamespace(node, "/run/netns/in-vm1"), [`${API}:80`], [`${OTHER}:80`, `${OTHER}:7/udp`])
  })

  test("the rules hold for a container of the CNI plugin", () => {
    node.ovl("network create pods --closed-egress --subnet 10.72.0.0/24")
    node.ovl(`rule add pods --from 10.72.0.0/24 --to ${API}`)
    node.machine.run("ip netns add pod")
    node.ovl([], {
      input: JSON.stringify({ cniVersion: "1.0.0", name: "pods", type: "ovl", network: "pods" }),
      env: {
        CNI_COMMAND: "ADD",
        CNI_CONTAINERID: "pod",
        CNI_NETNS: "/run/netns/pod",
        CNI_IFNAME: "eth0",
        CNI_PATH: "/",
      },
    })
    expectOnly(inNamespace(node, "/run/netns/pod"), [`${API}:80`], [`${OTHER}:80`])
  })
})

describeWithTools("a node whose only workload has closed egress", () => {
  const expectClosed = () => expectOnly(inNamespace(node, netnsOf("app")), [`${API}:80`], [`${OTHER}:80`])
  const sentCount = () => node.try("logs app").stdout.split("sent").length
  const untilSent = (before = sentCount()) => until(() => sentCount() > before, "the workload has sent a datagram")
  const hasPort = () => node.machine.try("ip -n ovl-app route show default").stdout !== ""
  beforeAll(async () => {
    await startNode()
    node.ovl("network create app --closed-egress")
    allow("app", API)
    run("app", "app", "--restart", "always", "--", ...SENDER)
  })
  afterAll(() => cluster.close())

  test("lets no packet out at the start, without the daemon, or after a reboot", async () => {
    await untilSent()
    await node.stop("SIGKILL")
    expectClosed()
    await cluster.powerOff(node)
    await cluster.powerOn(node)
    await node.resume()
    await until(hasPort, "the workload has its egress")
    await untilSent()
    expectClosed()
    expect(outside.arrivals()).toBe(0)
    allow("app", WATCHED)
    await until(() => outside.arrivals() > 0, "the same datagrams arrive with a rule")
  })

  test("takes the filter for no fault of its egress", async () => {
    await node.stop()
    await node.resume()
    await until(() => JSON.stringify(node.status()).includes("all workloads have closed egress"), "egress was probed")
    expect(node.status().problems.filter(({ code }) => code.includes("egress"))).toEqual([])
    expect(node.try("doctor -v").stdout).toContain("a packet from app to the outside by IPv4 shows no fault")
  })

  test("writes the filter again after a flush", async () => {
    node.machine.run("nft flush ruleset")
    await until(hasTable, "the table is back")
    expectClosed()
  })

  test("withholds egress while the table cannot be written, and says so", async () => {
    const owner = node.machine.start("nft -i")
    owner.write("delete table inet ovl-edge; add table inet ovl-edge { flags owner; }\n")
    await until(() => !hasPort(), "the workload has lost its egress")
    expect(node.try("status").stdout).toContain("table inet ovl-edge")
    expect(node.try("run -d --network app").stderr).toContain("table inet ovl-edge")
    owner.closeInput()
    await until(hasPort, "the workload has its egress")
    expectClosed()
  })

  test("has no table while egress is open", () => {
    node.ovl("network update app --open-egress")
    expect(hasTable()).toBeFalse()
    node.ovl("network update app --closed-egress")
    expect(hasTable()).toBeTrue()
  })
})
