/** Records and zones with dnsmasq as the server and dig as the client, for each kind of workload. */
import { afterAll, beforeAll, describe, expect, setDefaultTimeout, test } from "bun:test"
import { join } from "node:path"
import type { TestNode } from "../../support/cluster.ts"
import { DockerEdge } from "../../support/docker-edge.ts"
import { whyNoDocker } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../../support/docker-lab.ts"
import type { Background } from "../../support/host.ts"
import { describeUnless, notInstalled } from "../../support/needs.ts"
import { answering, API, inNamespace, inWorkload, NAS, NAS6, type Place } from "../../support/outside.ts"
import { TapGuest } from "../../support/tap-guest.ts"
import { until } from "../../support/wait.ts"
import { NO_WG_QUICK, WireguardDevice } from "../../support/wireguard-device.ts"
import { CniNetwork } from "../../support/libcni.ts"

setDefaultTimeout(DOCKER_TEST_MS)
const DNSMASQ = join(import.meta.dir, "../../../.cache/dnsmasq/usr/sbin/dnsmasq")
const GATEWAY = "10.65.10.1"
const HOLE = "10.65.10.53"
const HOLE6 = "fd00:65:10::53"
const RELAY = "10.65.10.54"
/** An address of the network that no endpoint has. */
const SILENT = "10.65.10.99"
const PRINTER = "192.168.1.30"
const PRINTER6 = "2001:db8:1::30"
const DEVICE = { tap: "vm1", mac: "52:54:00:00:00:09" }
const LONG_TEXT = Array.from({ length: 8 }, () => "x".repeat(200))

async function startDnsmasq({ machine, prefix = [] }: Place, options: string): Promise<Background> {
  const common =
    "--no-daemon --conf-file=/dev/null --no-resolv --no-hosts --bind-interfaces --log-queries --log-facility=-"
  const server = machine.start([...prefix, DNSMASQ, ...`${common} ${options}`.split(/\s+/)])
  await until(() => server.stderr.includes("started"))
  return server
}

/** Returns the data of the answer's records, or the answer's status if it has none. */
function dig({ machine, prefix = [] }: Place, question: string): string {
  const output = machine.run([...prefix, "dig", ...`+noall +comments +answer +tries=1 ${question}`.split(" ")])
  const data = Array.from(output.matchAll(/^[^;].*\sIN\s+\w+\s+(.*)$/gm), (match) => match[1])
  return data.join(" ") || /status: (\w+)/.exec(output)![1]!
}

describeUnless(
  whyNoDocker(),
  NO_WG_QUICK,
  notInstalled("dig", "dhclient"),
)("records and zones", () => {
  let edge: DockerEdge
  let node: TestNode
  let home: Background
  let hole: Background
  const clients = {} as Record<"process" | "container" | "guest" | "phone", Place>
  const warningsOf = (zone: string) => edge.problems("zone_failing").filter((each) => each.startsWith(`zone ${zone} `))

  beforeAll(async () => {
    edge = await DockerEdge.start()
    node = edge.node
    const pi = await edge.cluster.addNode("pi")
    await pi.join(node)
    await edge.createNetwork("red", "--subnet 10.65.10.0/24 --subnet fd00:65:10::/64")
    node.ovl(`route add red --to ${NAS} --node pi`)
    pi.ovl(`run -d --network red --name hole --ip ${HOLE} --ip6 ${HOLE6}`)
    home = await startDnsmasq(
      edge.outside,
      `--listen-address=${NAS},${API} --local=/lan/ --host-record=printer.lan,printer.far,${PRINTER},${PRINTER6}
      --mx-host=lan,printer.lan,5 --txt-record=long.lan,${LONG_TEXT}`,
    )
    hole = await startDnsmasq(
      inWorkload(pi, "hole"),
      `--listen-address=${HOLE},${HOLE6} --host-record=a.six,a.back,a.spare,${PRINTER} --server=${GATEWAY} --server=/round/${RELAY}`,
    )
    await startClients()
    const zones = { lan: NAS, "1.168.192.in-addr.arpa": NAS, far: API, six: HOLE6, back: HOLE, round: HOLE }
    for (const [zone, server] of Object.entries(zones)) node.ovl(`name add red ${zone} --forward ${server}`)
    node.ovl(`name add red nas.lan --to ${NAS} --to ${NAS6}`)
    node.ovl(`name add red *.red --to ${API}`)
    node.ovl("name add red *.apps.lan --to hole")
  })
  afterAll(() => edge?.close())

  async function startClients(): Promise<void> {
    node.ovl("run -d --network red --name process")
    clients.process = inWorkload(node, "process")
    edge.engine.docker("run -d --stop-signal KILL --name container --network red busybox sleep 9999")
    await edge.engine.endpoint("container")
    clients.container = edge.inside("container")
    node.ovl(`attach --network red --tap vm1 --name guest --mac ${DEVICE.mac}`)
    await (await TapGuest.start(node.machine, DEVICE)).lease(4)
    const withResolver = `echo nameserver ${GATEWAY} > /run/vm1.conf; mount --bind /run/vm1.conf /etc/resolv.conf; exec "$@"`
    clients.guest = {
      machine: node.machine,
      prefix: ["ip", "netns", "exec", "in-vm1", "sh", "-c", withResolver, "sh"],
    }
    const phone = await WireguardDevice.start(edge.cluster, "phone")
    phone.up(node.ovl("attach --network red --wireguard phone"))
    clients.phone = phone
  }

  describe.each(["process", "container", "guest", "phone"] as const)("a %s", (kind) => {
    test.each(["+notcp", "+tcp"])("gets records, and the answers of the servers that it reaches (%s)", (transport) => {
      const expected = {
        "nas.lan AAAA": NAS6,
        "wiki.apps.lan": HOLE,
        "other.red": API,
        "hole.red": HOLE,
        [`-x ${NAS}`]: "nas.lan.",
        "printer.lan": PRINTER,
        "printer.lan AAAA": PRINTER6,
        "lan MX": "5 printer.lan.",
        "long.lan TXT": LONG_TEXT.map((each) => `"${each}"`).join(" "),
        "missing.lan": "NXDOMAIN",
        [`-x ${PRINTER}`]: "printer.lan.",
        "a.six": PRINTER,
        // A WireGuard client has no egress.
        "printer.far": kind === "phone" ? "SERVFAIL" : PRINTER,
      }
      const answers = Object.keys(expected).map((each) => [each, dig(clients[kind], `${transport} ${each}`)])
      expect(Object.fromEntries(answers)).toEqual(expected)
      expect(edge.outside.askedNames().filter((name) => /(lan|far|six)$/.test(name))).toEqual([])
    })

    test("is the source of a ping to a record", () => {
      for (const name of ["nas.lan", "wiki.apps.lan"])
        expect(node.try(`ping ${kind} ${name}`)).toMatchObject({ status: 0 })
    })

    test("still asks the server by itself", () => {
      for (const transport of ["+notcp", "+tcp"])
        expect(dig(clients[kind], `${transport} a.spare @${HOLE}`)).toBe(PRINTER)
    })

    test("needs a rule of its own on a closed network", async () => {
      using undo = new DisposableStack()
      node.ovl("network update red --closed")
      undo.defer(() => void node.ovl("network update red --open"))
      for (const transport of ["+notcp", "+tcp"])
        expect(dig(clients[kind], `${transport} ${kind}.lan`)).toBe("SERVFAIL")
      expect(await hasArrived(`${kind}.lan`)).toBe(false)
      node.ovl(`rule add red --from ${kind} --to ${NAS} --port 53/udp`)
      await until(() => dig(clients[kind], "printer.lan") === PRINTER)
    })
  })

  test("closed egress needs rules for the name and for the server, and a record opens only what a rule names", async () => {
    node.ovl("network create shut --closed-egress")
    node.ovl("run -d --network shut --name job")
    const job = inWorkload(node, "job")
    node.ovl(`name add shut lan --forward ${NAS}`)
    node.ovl(`name add shut api.test --to ${API}`)
    for (const name of ["printer.lan", "secret.lan"]) node.ovl(`rule add shut --from job --to dns:${name}`)
    expect(dig(job, "secret.lan")).toBe("SERVFAIL")
    expect(await hasArrived("secret.lan")).toBe(false)
    node.ovl(`rule add shut --from job --to ${NAS} --port 53/udp`)
    expect(dig(job, "secret-2.lan")).toBe("NXDOMAIN")
    expect(await hasArrived("secret-2.lan")).toBe(false)
    await until(() => dig(job, "printer.lan") === PRINTER)
    expect(answering(job, [], ["api.test:80"])).toEqual([])
    node.ovl("rule add shut --from job --to dns:api.test")
    expect(answering(job, ["api.test:80"])).toEqual(["api.test:80"])
  })

  /** Whether the server at home has got a query for the name. A later query shows that its log is complete. */
  async function hasArrived(name: string): Promise<boolean> {
    dig(node, `@${NAS} after-${name}`)
    await until(() => home.stderr.includes(`after-${name}`))
    return home.stderr.includes(` ${name}`)
  }

  test("a tenant's zone reaches neither its host's server nor another network's", async () => {
    await startDnsmasq(node, `--listen-address=${node.address} --host-record=a.spare,${PRINTER}`)
    expect(dig(node, `@${node.address} a.spare`)).toBe(PRINTER)
    node.ovl("tenant create acme")
    node.ovl("--tenant acme network create red --subnet 10.65.10.0/24")
    node.ovl("--tenant acme run -d --network red --name app")
    node.ovl(`--tenant acme name add red spare --forward ${node.address} --forward ${HOLE}`)
    const app = { machine: node.machine, prefix: [...node.program, "--tenant", "acme", "exec", "app", "--"] }
    const answers = { udp: dig(app, "a.spare"), tcp: dig(app, "+tcp a.spare"), foreign: dig(app, "nas.lan") }
    expect(answers).toEqual({ udp: "SERVFAIL", tcp: "SERVFAIL", foreign: "NXDOMAIN" })
    node.ovl("--tenant acme name rm red spare")
  })

  test("a server that forwards back fails only the names that it lacks, and its node warns of the loop", () => {
    const answers = { missing: dig(clients.phone, "b.back"), known: dig(clients.phone, "a.back") }
    expect(answers).toEqual({ missing: "SERVFAIL", known: PRINTER })
    expect(edge.cluster.node("pi").try("status").stdout).toContain("which is a loop")
  })

  test("a loop through a second forwarder ends after a few queries", async () => {
    node.ovl(`run -d --network red --name relay --ip ${RELAY}`)
    await startDnsmasq(inWorkload(node, "relay"), `--listen-address=${RELAY} --server=${GATEWAY}`)
    expect(dig(clients.process, "a.round")).toBe("SERVFAIL")
    expect(warningsOf("round")).toHaveLength(1)
    dig(clients.process, "last.six")
    await until(() => hole.stderr.includes("last.six"))
    expect(hole.stderr.match(/query\S+ a\.round/g)!.length).toBeLessThan(30)
  })

  test("dead servers are passed over, and each is a warning", () => {
    const closedPort = node.endpoint("process").ip!.split("/")[0]
    node.ovl(`name add red spare --forward ${closedPort} --forward ${SILENT} --forward ${HOLE}`)
    expect(dig(clients.phone, "a.spare")).toBe(PRINTER)
    expect(warningsOf("spare")).toEqual([
      `zone spare of red: the server ${closedPort} is unreachable, or nothing listens there (asked for phone)`,
      `zone spare of red: the server ${SILENT} does not answer (asked for phone)`,
    ])
  })

  test("a container's neighbour on a bridge network keeps its name beside a record", async () => {
    node.ovl(`name add red cache --to ${API}`)
    expect(dig(clients.container, "cache")).toBe(API)
    edge.engine.docker("network create --subnet 10.66.0.0/24 local")
    edge.engine.docker("run -d --stop-signal KILL --name cache --network local --ip 10.66.0.9 busybox sleep 9999")
    edge.engine.docker("network connect local container")
    await until(() => dig(clients.container, "cache") === "10.66.0.9")
  })

  test("a CNI container, whose queries are all redirected to ovl, gets a zone's answers", () => {
    node.machine.sh("mount -t tmpfs cni /etc/cni && mount -t tmpfs opt /opt && ip netns add box")
    node.ovl("install cni")
    const config = { cniVersion: "1.0.0", name: "red", plugins: [{ type: "ovl", redirectDns: true }] }
    new CniNetwork(node.machine, JSON.stringify(config)).add({ id: "box", netns: "/run/netns/box", ifname: "eth0" })
    for (const transport of ["+notcp", "+tcp"])
      expect(dig(inNamespace(node, "/run/netns/box"), `${transport} printer.lan`)).toBe(PRINTER)
  })

  test("every kind of client has its zones after the daemon was killed", async () => {
    await node.stop("SIGKILL")
    await node.resume()
    for (const client of Object.values(clients)) await until(() => dig(client, "printer.lan") === PRINTER)
  })
})
