import { expect, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { fakeTunnel } from "../../kernel/fake/fake-drivers.ts"
import { FakeHost } from "../../kernel/fake/fake-host.ts"
import { systemRandom } from "../../linux/runtime/system-clock.ts"
import { passthroughPort } from "../../model/tunnel/passthrough.ts"
import { HOME, LAPTOP, NODE_1, NODE_2, topologyAt, tunnelClusterState } from "../../overlay/fixture.ts"
import type { Topology } from "../../overlay/tunnel/topology.ts"
import { BINDING_LASTS_MS, CHANGE_INTERVAL_MS, LINGER_MS, RelayBindings } from "./relay-bindings.ts"

const LOCAL = "192.168.1.51"
const SOURCES = { [HOME]: "203.0.113.3:40000", [LAPTOP]: "203.0.113.4:50000" }

class Relay {
  readonly clock = new ManualClock()
  readonly driver = fakeTunnel(new FakeHost())
  readonly repairs: string[] = []
  topology: Topology = { ...topologyAt(NODE_1, tunnelClusterState(true)), passesThrough: true }
  #bindings!: RelayBindings

  constructor() {
    this.setAlive(() => true)
    this.restart()
  }

  setAlive(isAlive: (id: string) => boolean): void {
    this.topology = {
      ...this.topology,
      peers: this.topology.peers.map((peer) => ({ ...peer, alive: isAlive(peer.id) })),
    }
  }

  restart(isSynced = true): void {
    const wake = async () => this.sync()
    const onRepair = (objects: readonly string[]) => this.repairs.push(...objects)
    this.#bindings = new RelayBindings({
      driver: this.driver,
      clock: this.clock,
      random: systemRandom,
      log: silentLog,
      wake,
      onRepair,
    })
    this.sync({ isSynced })
  }

  sync({ recheck = false, isSynced = true } = {}): void {
    this.#bindings.sync(this.topology, { recheck, isSynced })
  }

  get failure(): string | null {
    return this.#bindings.failure
  }

  send(from: string, to: string, source: string, cookie = "") {
    const [node, peer] = [from, to].map((id) => this.topology.peers.find((each) => each.id === id)!)
    const target = `${LOCAL}:${passthroughPort(peer!.tunnel.address)}`
    return this.#bindings.take(node!, { kind: "bind", from, target, cookie, sentAt: 0 }, source, LOCAL)
  }

  /** Asks as a node does: first for the cookie, and then with it. */
  async request(from: string, to: string, source = SOURCES[from]!) {
    return this.send(from, to, source, (await this.send(from, to, source))?.cookie)
  }

  async pair(): Promise<this> {
    await this.request(HOME, LAPTOP)
    await this.request(LAPTOP, HOME)
    return this
  }

  /** The sources whose packets the kernel passes. */
  get passed(): string[] {
    return this.driver.installedBindings().map(({ source }) => `${source.address}:${source.port}`)
  }
}

const BOTH = Object.values(SOURCES)

test("packets pass only after both nodes have asked", async () => {
  const relay = new Relay()
  expect([(await relay.request(HOME, LAPTOP))?.isPaired, relay.passed]).toEqual([false, []])
  expect([(await relay.request(LAPTOP, HOME))?.isPaired, relay.passed]).toEqual([true, BOTH])
})

test("a cookie binds no other source, and none after some minutes", async () => {
  const relay = await new Relay().pair()
  const elsewhere = "198.51.100.9:4794"
  const own = await relay.request(HOME, LAPTOP)
  const old = await relay.send(HOME, LAPTOP, elsewhere)
  relay.clock.advance(CHANGE_INTERVAL_MS)
  await relay.send(HOME, LAPTOP, elsewhere, own!.cookie)
  relay.clock.advance(120_000)
  await relay.send(HOME, LAPTOP, elsewhere, old!.cookie)
  expect(relay.passed).toEqual(BOTH)
})

test("a binding follows a new source, but not twice in a moment", async () => {
  const relay = await new Relay().pair()
  relay.clock.advance(CHANGE_INTERVAL_MS)
  for (const port of [1, 2]) await relay.request(HOME, LAPTOP, `203.0.113.3:${port}`)
  expect(relay.passed).toEqual(["203.0.113.3:1", SOURCES[LAPTOP]!])
})

test("a node whose source has gone to another node loses its pair", async () => {
  const relay = await new Relay().pair()
  await relay.request(NODE_2, LAPTOP, SOURCES[HOME]!)
  relay.sync()
  expect(relay.passed).toEqual([])
})

test.each(["127.0.0.1:4794", "247.111.0.3:4794", "[2001:db8::1]:4794"])(
  "a request from %s is ignored",
  async (source) => {
    expect(await new Relay().request(HOME, LAPTOP, source)).toBeNull()
  },
)

test("a node gets no binding for itself", async () => {
  expect(await new Relay().request(HOME, HOME)).toBeNull()
})

test("a removed node loses its pairs, but not by the cluster state from the disk", async () => {
  const relay = await new Relay().pair()
  relay.topology = { ...relay.topology, peers: relay.topology.peers.filter(({ id }) => id !== LAPTOP) }
  relay.restart(false)
  expect(relay.passed).toEqual(BOTH)
  relay.sync()
  expect([relay.passed, relay.repairs]).toEqual([[], []])
})

test("a node that ceases to be a relay drops its pairs after a moment", async () => {
  const relay = await new Relay().pair()
  relay.topology = { ...relay.topology, passesThrough: false }
  relay.sync()
  expect([relay.passed, await relay.request(LAPTOP, HOME)]).toEqual([BOTH, null])
  relay.clock.advance(LINGER_MS)
  relay.sync()
  expect(relay.passed).toEqual([])
})

test("a binding that a live node does not renew ends, and that of a node without a daemon stays", async () => {
  const relay = await new Relay().pair()
  relay.setAlive((id) => id !== LAPTOP)
  relay.clock.advance(BINDING_LASTS_MS)
  await relay.request(HOME, LAPTOP)
  relay.sync()
  expect(relay.passed).toEqual(BOTH)
  relay.clock.advance(BINDING_LASTS_MS)
  relay.sync()
  expect(relay.passed).toEqual([])
})

test("a table that another program has deleted is written again, as a repair", async () => {
  const relay = await new Relay().pair()
  relay.driver.passThrough(null)
  relay.sync({ recheck: true })
  expect([relay.passed, relay.repairs]).toEqual([BOTH, ["passthrough"]])
})

test("a node that is no relay any more passes nothing", async () => {
  const relay = await new Relay().pair()
  relay.topology = { ...relay.topology, passesThrough: false }
  relay.sync()
  relay.clock.advance(LINGER_MS)
  relay.sync()
  expect(relay.passed).toEqual([])
})

test("a kernel that refuses the table fails no reconcile, and no node is told that it is paired", async () => {
  const relay = new Relay()
  relay.driver.passThrough = () => {
    throw new Error("not supported")
  }
  await relay.request(HOME, LAPTOP)
  expect(await relay.request(LAPTOP, HOME)).toMatchObject({ isPaired: false })
})

test("a refused table is reported while the relay has two nodes to serve, until a write succeeds", () => {
  const relay = new Relay()
  const topology = relay.topology
  const passThrough = relay.driver.passThrough
  const failureWith = (peers: Topology["peers"]) => {
    relay.topology = { ...topology, peers }
    relay.sync({ recheck: true })
    return relay.failure
  }
  relay.driver.passThrough = () => {
    throw new Error("not supported")
  }
  const onePeer = failureWith(topology.peers.slice(0, 1))
  const allPeers = failureWith(topology.peers)
  relay.driver.passThrough = passThrough
  const mended = failureWith(topology.peers)
  expect({ onePeer, allPeers, mended }).toEqual({ onePeer: null, allPeers: "not supported", mended: null })
})
