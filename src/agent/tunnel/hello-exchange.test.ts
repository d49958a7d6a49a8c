import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { TUNNEL_DEVICE } from "../../model/tunnel/addresses.ts"
import { newObservedPeer } from "../../model/tunnel/wireguard.ts"
import { NODE_1, NODE_2, topologyAt, tunnelClusterState } from "../../overlay/fixture.ts"
import { HANDSHAKE_BYTES } from "./handshake-turns.ts"
import { HelloExchange } from "./hello-exchange.ts"
import { decodeHello, encodeHello } from "./messages.ts"
import { isSettling, type PeerStatus } from "./peer-status.ts"
import { nextTurn } from "../../../test/support/wait.ts"

const FINDER = { needsHellos: () => false, makeOffer: () => undefined, takeHello() {}, countOwnPacket() {} }

/** One end of a pair. Its device has the handshake time `handshake`, which the daemon knows after a reconcile. */
class End {
  handshake = 1
  hasTraffic = false
  isOnStandby = false
  readonly clock = new ManualClock()
  /** Whether the device's last handshake was made with the node's present WireGuard key. */
  hasSameKey = true
  readonly sent: Uint8Array[] = []
  /** The device to which each hello was bound. */
  readonly devices: (string | undefined)[] = []
  readonly hellos: HelloExchange
  readonly #topology
  readonly #peer
  readonly #observed

  constructor(nodeId: string, peerId: string) {
    const topology = topologyAt(nodeId, tunnelClusterState(true))
    this.#peer = { ...topology.peers.find(({ id }) => id === peerId)!, alive: true }
    this.#topology = { ...topology, peers: [this.#peer] }
    this.#observed = newObservedPeer(this.#peer.tunnel.publicKey)
    const peers = new Map([[this.#observed.publicKey, this.#observed]])
    this.hellos = new HelloExchange({
      main: { peers, hasSession: () => this.hasSameKey && this.#observed.lastHandshake > 0 },
      finder: { ...FINDER, hasTrafficSince: () => this.hasTraffic },
      clock: this.clock,
      isOnStandby: () => this.isOnStandby,
      send: (_address, payload, device) => {
        this.sent.push(payload)
        this.devices.push(device)
      },
      wake: async () => this.pass(),
    })
    this.hellos.tick(this.#topology)
  }

  pass(): void {
    this.#observed.lastHandshake = this.handshake
    this.hellos.tick(this.#topology)
  }

  peerHasNewDevice(): void {
    this.#peer.tunnel = { ...this.#peer.tunnel, instance: "new" }
    this.pass()
  }

  /** Sets the keys in the peer's record, and keeps the session on the device. */
  peerRotates(keys: { publicKey?: string; nextKey: string }): void {
    this.#peer.tunnel = { ...this.#peer.tunnel, ...keys }
    this.devices.length = 0
    this.pass()
  }

  async receiveFrom(other: End): Promise<void> {
    for (const payload of other.sent.splice(0)) this.hellos.receive(payload, this.#peer.tunnel.address)
    await nextTurn()
  }

  get peerAddress(): string {
    return this.#peer.tunnel.address
  }

  /** Whether an attach would still wait for the WireGuard session with the peer. */
  get isSettling(): boolean {
    const { id } = this.#peer
    const session = { waitedMs: null, isConfirmed: this.hellos.isConfirmed(id), loss: this.hellos.loss(id) }
    return isSettling({ peer: this.#peer, observed: this.#observed, ...session } as PeerStatus)
  }
}

/**
 * Returns two ends of a tunnel. The first has read the new session from its device and sent a hello; the second has not
 * read the session yet.
 */
function newPair(): [End, End] {
  const first = new End(NODE_1, NODE_2)
  first.pass()
  return [first, new End(NODE_2, NODE_1)]
}

test("a new session counts once the peer has read it, which a hello makes it do at once", async () => {
  const [first, second] = newPair()
  expect(first.isSettling).toBe(true)
  await second.receiveFrom(first)
  await first.receiveFrom(second)
  expect([first.isSettling, first.hellos.passesFullSize(NODE_2)]).toEqual([false, true])
})

test("a peer that has ended the session by a restart does not confirm it, and confirms the next one", async () => {
  const [first, second] = newPair()
  second.handshake = 0
  await second.receiveFrom(first)
  await first.receiveFrom(second)
  expect(first.isSettling).toBe(true)
  second.handshake = 2
  second.pass()
  await first.receiveFrom(second)
  await second.receiveFrom(first)
  await first.receiveFrom(second)
  expect([first.isSettling, second.isSettling]).toEqual([false, false])
  await second.receiveFrom(first)
  expect([first.sent, second.sent]).toEqual([[], []])
})

test("a session that works in one direction is confirmed at neither end, and one end gets no hello", async () => {
  const [first, second] = newPair()
  second.pass()
  await second.receiveFrom(first)
  expect([first.isSettling, second.isSettling]).toEqual([true, true])
  expect([first.hellos.awaitsFirstHello(NODE_2), second.hellos.awaitsFirstHello(NODE_1)]).toEqual([true, false])
})

test("a hello that arrives before the session is read keeps it from being replaced", async () => {
  const [first, second] = newPair()
  first.sent.splice(1)
  await second.receiveFrom(first)
  expect(second.hellos.awaitsFirstHello(NODE_1)).toBe(false)
})

test("an answer does not confirm a session that this node has ended meanwhile", async () => {
  const [first, second] = newPair()
  await second.receiveFrom(first)
  first.hasSameKey = false
  await first.receiveFrom(second)
  expect(first.isSettling).toBe(true)
})

test("an idle pair exchanges full-size hellos rarely, and at the usual interval under traffic", async () => {
  const one = new End(NODE_1, NODE_2)
  const two = new End(NODE_2, NODE_1)
  const fullSizeIn = async (turns: number) => {
    let count = 0
    for (let turn = 0; turn < turns; turn++) {
      one.clock.advance(10_000)
      one.pass()
      count += one.sent.filter(({ length }) => length > 1_000).length
      await two.receiveFrom(one)
      const answers = two.sent.splice(0).filter((each) => decodeHello(each)?.kind === "answer")
      two.sent.push(...answers)
      await one.receiveFrom(two)
    }
    return count
  }
  await fullSizeIn(1)
  const idle = await fullSizeIn(30)
  one.hasTraffic = true
  expect({ idle, busy: await fullSizeIn(3) }).toEqual({ idle: 1, busy: 3 })
})

test("a lost hello of an idle pair is followed by a full-size one", async () => {
  const [one, two] = newPair()
  const turn = async ({ isLost }: { isLost: boolean }) => {
    one.clock.advance(10_000)
    one.pass()
    const hasFullSize = one.sent.some(({ length }) => length > 1_000)
    if (isLost) one.sent.length = 0
    await two.receiveFrom(one)
    await one.receiveFrom(two)
    return hasFullSize
  }
  for (const isLost of [false, false, false]) await turn({ isLost })
  const sent = []
  for (const isLost of [false, true, false, false, false]) sent.push(await turn({ isLost }))
  expect(sent).toEqual([false, false, false, true, false])
})

test("a peer with a new device must confirm again", async () => {
  const [first, second] = newPair()
  await second.receiveFrom(first)
  await first.receiveFrom(second)
  first.peerHasNewDevice()
  expect(first.isSettling).toBe(true)
})

test("a peer's new key must be confirmed again, and both ends then use the main device", async () => {
  const [first, second] = newPair()
  await second.receiveFrom(first)
  await first.receiveFrom(second)
  first.sent.length = second.devices.length = 0
  first.peerRotates({ publicKey: "new", nextKey: "new" })
  expect(first.isSettling).toBe(true)
  await second.receiveFrom(first)
  expect({ asks: first.devices, answers: second.devices.slice(0, 2) }).toEqual({
    asks: [TUNNEL_DEVICE, TUNNEL_DEVICE],
    answers: [TUNNEL_DEVICE, TUNNEL_DEVICE],
  })
})

test("a late answer through the standby device does not confirm the session of the main device", () => {
  const [first] = newPair()
  first.peerRotates({ publicKey: "new", nextKey: "new" })
  const confirms = (onMain: boolean) => {
    first.hellos.receive(encodeHello({ kind: "answer", full: false, onMain }, 0), first.peerAddress)
    return !first.isSettling
  }
  expect({ standby: confirms(false), main: confirms(true) }).toEqual({ standby: false, main: true })
})

test.each([true, false])("hellos pass an idle standby device, and confirm nothing (session: %p)", async (session) => {
  const [first, second] = newPair()
  second.pass()
  Object.assign(first, { isOnStandby: true, hasSameKey: session })
  first.peerRotates({ publicKey: "new", nextKey: "new" })
  first.clock.advance(2_000)
  first.sent.length = second.sent.length = 0
  first.pass()
  const overStandby = first.sent.splice(0).filter((each) => decodeHello(each)?.onMain === false)
  first.sent.push(...overStandby)
  await second.receiveFrom(first)
  expect(second.sent.map(({ length }) => length)).toEqual([HANDSHAKE_BYTES.initiation])
  await first.receiveFrom(second)
  expect(first.isSettling).toBe(true)
})

test("a node before 0.5 does not confirm the main device's session by its answer to a hello over the standby device", () => {
  const [first] = newPair()
  first.peerRotates({ publicKey: "new", nextKey: "new" })
  first.hellos.receive(encodeHello({ kind: "answer", full: true }, HANDSHAKE_BYTES.initiation), first.peerAddress)
  expect(first.isSettling).toBe(true)
})

test("a node whose key has just changed still answers", async () => {
  const [first, second] = newPair()
  second.hasSameKey = false
  second.pass()
  await second.receiveFrom(first)
  await first.receiveFrom(second)
  expect(first.hellos.passesFullSize(NODE_2)).toBe(true)
})
