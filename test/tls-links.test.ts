/** TLS links over the memory transport. Real sockets on loopback take the place of each node's WireGuard devices. */
import { afterEach, expect, test } from "bun:test"
import { TlsLinkManager, type TlsLinkManagerOptions } from "../src/agent/tunnel/tls-link-manager.ts"
import { OvlError } from "../src/base/errors.ts"
import { silentLog } from "../src/base/log.ts"
import { ManualClock } from "../src/base/manual-clock.ts"
import { withLinks } from "../src/daemon/server/peer-listener.ts"
import { openUdpCapture, sendFromPort } from "../src/linux/net/ip-sockets.ts"
import { systemClock, systemRandom } from "../src/linux/runtime/system-clock.ts"
import { ipBytes } from "../src/model/addresses/ip.ts"
import { ClusterState } from "../src/model/cluster-state.ts"
import type { NodeRecord, Role } from "../src/model/nodes/node.ts"
import { tunnelAddress } from "../src/model/tunnel/addresses.ts"
import { splitEndpoint } from "../src/model/tunnel/wireguard.ts"
import { LINK_METHOD, LINK_POST_KIND } from "../src/transport/links/packet-link.ts"
import { MemoryNetwork } from "../src/transport/memory/memory-network.ts"
import type { PeerHandler, PeerListener } from "../src/transport/peer.ts"
import { NOT_ROOT, testUnless } from "./support/needs.ts"
import { until } from "./support/wait.ts"

const CLUSTER = { clusterId: "cluster", recoveryEpoch: 0 }
const WITHOUT_LINKS: PeerHandler = {
  call: async () => null,
  subscribe: () => {
    throw new OvlError("method_unknown", "unknown method")
  },
}

let network = new MemoryNetwork()
let clusterState = new ClusterState()
const opened: { close(): unknown }[] = []

afterEach(async () => {
  for (const each of opened.splice(0).reverse()) await each.close()
  network = new MemoryNetwork()
  clusterState = new ClusterState()
})

async function openDevice(hostname = "127.0.0.1", port = 0) {
  const received: { text: string; from: string }[] = []
  const data = (_socket: unknown, bytes: Buffer, port: number, address: string) =>
    void received.push({ text: bytes.toString("latin1"), from: `${address}:${port}` })
  const socket = await Bun.udpSocket({ hostname, port, socket: { data, error: () => {} } })
  opened.push(socket)
  const send = (endpoint: string | null, text: string) => {
    const { address, port } = splitEndpoint(endpoint!)
    socket.send(Buffer.from(text, "latin1"), port, address)
  }
  return { port: socket.port, received, send }
}
type Device = Awaited<ReturnType<typeof openDevice>>

async function startNode(id: string, role: Role, options: Partial<TlsLinkManagerOptions> = {}) {
  const tunnel = { address: tunnelAddress(clusterState.nodes.size + 1) }
  clusterState.nodes.set(id, { id, name: id, role, state: "member", tunnel } as NodeRecord)
  const main = await openDevice()
  const standby = await openDevice()
  const credentials = { identity: { nodeId: id, name: id, role }, signedBy: "ca", trusts: "ca" }
  const connectServer: TlsLinkManagerOptions["connectServer"] = (server, more) => {
    node.attempts++
    return network.connect({ ...more, address: `${server}:8300`, expect: CLUSTER, credentials, clock: options.clock })
  }
  const sources = { clock: systemClock, random: systemRandom, log: silentLog }
  const wireguardPorts = [main.port, standby.port] as const
  const links = new TlsLinkManager({ ...sources, nodeId: id, clusterState, connectServer, wireguardPorts, ...options })
  opened.push(links)
  const listen = async (handler = withLinks(WITHOUT_LINKS, { links })): Promise<PeerListener> => {
    const listener = await network.listen({ host: id, port: 8300, cluster: CLUSTER, handler, credentials })
    opened.push(listener)
    return listener
  }
  const to = (peer: { id: string }, device: Device = main) => links.endpoint(peer.id, device.port)
  const metric = (name: string) => links.measures().find((each) => each.name === `ovl_tunnel_${name}`)!.values[0]![1]
  const node = { id, links, main, standby, attempts: 0, connectServer, listen, to, metric }
  return node
}
type Node = Awaited<ReturnType<typeof startNode>>

async function link(node: Node, server: Node): Promise<void> {
  node.links.keep(new Set([server.id]))
  await until(() => node.to(server) !== null, "the link is open")
}

async function linkedPair(options: Partial<TlsLinkManagerOptions> = {}) {
  const server = await startNode("hub", "server")
  const client = await startNode("office", "client", options)
  const listener = await server.listen()
  await link(client, server)
  return { server, client, listener }
}

async function expectPackets(a: Node, b: Node): Promise<void> {
  for (const [from, to] of [
    [a, b],
    [b, a],
  ] as const) {
    const text = crypto.randomUUID()
    from.main.send(from.to(to), text)
    await until(() => to.main.received.some((each) => each.text === text), `a packet from ${from.id} arrives`)
  }
}

function changeNode(id: string, change: Partial<NodeRecord>, informed: Node): void {
  const value = { ...clusterState.nodes.get(id)!, ...change }
  clusterState.nodes.set(id, value)
  informed.links.applyBatch({ revision: 1, snapshot: false, changes: [{ type: "node", id, value }] })
}

/** Lets the memory transport and the sockets do what they can without a timer. */
async function turns(count = 30): Promise<void> {
  for (let turn = 0; turn < count; turn++) await new Promise(setImmediate)
}

test("a packet arrives at the device that it was sent to, from the endpoint of the device that sent it", async () => {
  const { server, client } = await linkedPair()
  expect([client.to(server), server.to(client, server.standby)]).toEqual(["127.110.0.1:4798", "127.110.0.2:4799"])
  for (const [from, to] of [
    [client, server],
    [server, client],
  ] as const) {
    for (const source of ["main", "standby"] as const)
      for (const target of ["main", "standby"] as const) {
        from[source].send(from.to(to, from[target]), source)
        await until(() => to[target].received.length > 0, "the packet arrives")
        expect(to[target].received.splice(0)).toEqual([{ text: source, from: to.to(from, to[source])! }])
      }
  }
  expect(["links", "link_sent_bytes_total", "link_received_bytes_total"].map(server.metric)).toEqual([1, 22, 22])
})

test("a burst keeps the order and the lengths of its packets", async () => {
  const { server, client } = await linkedPair()
  const lengths = [...Array(20).fill(1_400), 1, 9_000, 9_000, 32, ...Array(70).fill(100)]
  const texts = lengths.map((length, at) => "\x04".padEnd(length, `${at} `))
  for (const text of texts) client.main.send(client.to(server), text)
  await until(() => server.main.received.length === texts.length, "all arrive")
  expect(server.main.received.map(({ text }) => text)).toEqual(texts)
})

testUnless(NOT_ROOT)("probes of a raw socket reach the peer's raw socket one by one", async () => {
  const { server, client } = await linkedPair()
  const probes: string[] = []
  const capture = openUdpCapture({
    family: 4,
    port: server.main.port,
    words: [],
    bufferBytes: 65_536,
    onFailed: () => {},
    onPacket: (payload, { source, sourcePort }) =>
      void probes.push(`${Buffer.from(payload)} from ${source.join(".")}:${sourcePort}`),
  })
  opened.push(capture)
  const { address, port } = splitEndpoint(client.to(server)!)
  for (const text of ["one", "two"])
    sendFromPort(client.main.port, { to: ipBytes(address), port, payload: Buffer.from(text) })
  await until(() => probes.join().includes("two"), "both arrive")
  expect(probes).toEqual(["one", "two"].map((text) => `${text} from ${server.to(client)}`))
})

test("packets from other ports and addresses are not carried", async () => {
  const { server, client } = await linkedPair()
  for (const other of [await openDevice(), await openDevice("127.0.0.9", client.main.port)])
    other.send(client.to(server), "not from WireGuard")
  await expectPackets(client, server)
  expect(server.main.received.length).toBe(1)
  expect(client.links.endpoint(server.id, 53)).toBeNull()
})

test("takes another port if its own is in use", async () => {
  await openDevice("127.110.0.1", 4798)
  const { server, client } = await linkedPair()
  await expectPackets(client, server)
})

test("two servers that link to each other keep their endpoints when one link closes", async () => {
  const a = await startNode("a", "server")
  const b = await startNode("b", "server")
  await Promise.all([a.listen(), b.listen()])
  await Promise.all([link(a, b), link(b, a)])
  await until(() => a.metric("links") + b.metric("links") === 4, "both links are open")
  await expectPackets(a, b)
  b.links.keep(new Set())
  await until(() => a.metric("links") === 1, "one link is closed")
  await expectPackets(a, b)
  a.links.keep(new Set())
  await until(() => b.to(a) === null, "both links are closed")
  // The ports are free again.
  for (const address of ["127.110.0.1", "127.110.0.2"]) await openDevice(address, 4798)
  expect([a.attempts, b.attempts]).toEqual([1, 1])
})

test("returns to a restarted server within a second, at the same endpoint", async () => {
  const clock = new ManualClock()
  const { server, client, listener } = await linkedPair({ clock })
  const endpoints = [client.to(server), server.to(client)]
  await listener.close()
  for (let step = 0; step < 100; step++) {
    clock.advance(100)
    await turns(2)
  }
  expect([client.to(server), client.links.failure("hub")]).toEqual([null, "connecting to hub:8300: connection refused"])
  expect(client.attempts).toBeLessThan(30)
  await server.listen()
  clock.advance(1_000)
  await until(() => client.to(server) !== null, "the link is open")
  expect([client.to(server), server.to(client), client.links.failure("hub")]).toEqual([...endpoints, null])
  await expectPackets(client, server)
})

test("replaces a silent connection after 1.5 s", async () => {
  const clock = new ManualClock()
  const { server, client } = await linkedPair({ clock })
  network.freeze(client.id)
  clock.advance(1_500)
  expect(client.links.failure("hub")).toContain("no keep-alive received in time")
  clock.advance(100)
  await until(() => client.to(server) !== null, "the link is open")
  await expectPackets(client, server)
  expect(server.metric("links")).toBe(1)
})

test("a stalled link queues little and counts what it drops, and still takes a probe", async () => {
  const { server, client } = await linkedPair({ clock: new ManualClock() })
  const packets = 1_000
  network.freeze(client.id)
  for (let sent = 0; sent < packets; sent++) server.main.send(server.to(client), "\x04".repeat(1_000))
  await turns()
  server.main.send(server.to(client), "probe")
  await until(() => server.metric("link_sent_bytes_total") % 1_000 === 5, "the probe is queued")
  const queued = Math.floor(server.metric("link_sent_bytes_total") / 1_000)
  expect(queued).toBeLessThan(150)
  expect(server.metric("link_dropped_packets_total")).toBe(packets - queued)
})

test("a removed node's link ends at once, and is refused from then on", async () => {
  const { server, client } = await linkedPair()
  const before = new Map(clusterState.nodes)
  const unaware = await startNode("office", "client", { clusterState: { nodes: before } })
  changeNode("office", { state: "left" }, server)
  expect(server.to(client)).toBeNull()
  unaware.links.keep(new Set(["hub"]))
  await until(() => unaware.links.failure("hub") !== null && client.to(server) === null, "both are refused")
  expect([unaware.attempts > 0, unaware.links.failure("hub")]).toEqual([true, "office is not a node of the cluster"])
})

test("a link follows its peer to another tunnel address", async () => {
  const { server, client } = await linkedPair()
  changeNode(
    "office",
    { tunnel: { ...clusterState.nodes.get("office")!.tunnel!, address: tunnelAddress(300) } },
    server,
  )
  await until(() => server.to(client) === "127.110.1.44:4798" && client.to(server) !== null, "the link is open")
  await expectPackets(client, server)
})

test("says why a server refuses", async () => {
  const client = await startNode("office", "client")
  await (await startNode("full", "server", { peersMax: 0 })).listen()
  await (await startNode("starting", "server")).listen(withLinks(WITHOUT_LINKS, {}))
  await (await startNode("plain", "server")).listen()
  changeNode("plain", { tunnel: undefined }, client)
  const servers = ["full", "starting", "plain"]
  client.links.keep(new Set(servers))
  await until(() => servers.every((id) => client.links.failure(id) !== null), "all have refused")
  expect(servers.map((id) => client.links.failure(id))).toEqual([
    "connection between nodes: the server has reached its limit of 0 TLS links",
    "this server is still starting",
    "plain has no WireGuard tunnel",
  ])
})

const FULL_BATCH = Uint8Array.of(0, 0, 0, 0, 0xff, 0, 0xff, 0, ...new Uint8Array(0xff00))

test.each([
  ["packets without a link", false, [FULL_BATCH], "without a link"],
  ["a malformed batch", true, [Uint8Array.of(0, 0, 9)], "malformed batch"],
  ["more than any window", true, Array(100).fill(FULL_BATCH), "more packets than the window"],
])("the server closes a connection that sends %s", async (_what, subscribes, posts, why) => {
  const server = await startNode("hub", "server")
  const client = await startNode("office", "client")
  await server.listen()
  const connection = await client.connectServer("hub")
  if (subscribes) await new Promise((resolve) => connection.subscribe(LINK_METHOD, {}, resolve, resolve))
  for (const post of posts) connection.post(LINK_POST_KIND, post)
  expect(await new Promise((resolve) => connection.onClose((error) => resolve(error?.message)))).toContain(why)
  expect(server.to(client)).toBeNull()
})
