import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { newObservedPeer } from "../../model/tunnel/wireguard.ts"
import { NODE_1, NODE_2, topologyAt, tunnelCatalog } from "../../overlay/fixture.ts"
import { HelloExchange } from "./hello-exchange.ts"
import { isSettling, type PeerStatus } from "./peer-status.ts"

const FINDER = { needsHellos: () => false, makeOffer: () => undefined, takeHello() {}, countHello() {} }

/** One end of a pair. Its device has the handshake time `handshake`, which the daemon knows after a pass. */
class End {
  handshake = 1
  /** Whether the handshake is of the node's present key. */
  hasSameKey = true
  readonly sent: Uint8Array[] = []
  readonly hellos: HelloExchange
  readonly #topology
  readonly #peer
  readonly #observed

  constructor(nodeId: string, peerId: string) {
    const topology = topologyAt(nodeId, tunnelCatalog(true))
    this.#peer = { ...topology.peers.find(({ id }) => id === peerId)!, alive: true }
    this.#topology = { ...topology, peers: [this.#peer] }
    this.#observed = newObservedPeer(this.#peer.tunnel.publicKey)
    const peers = new Map([[this.#observed.publicKey, this.#observed]])
    this.hellos = new HelloExchange({
      main: { peers, hasSession: () => this.hasSameKey && this.#observed.lastHandshake > 0 },
      finder: FINDER,
      clock: new ManualClock(),
      send: (_address, payload) => void this.sent.push(payload),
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

  async receiveFrom(other: End): Promise<void> {
    for (const payload of other.sent.splice(0)) this.hellos.receive(payload, this.#peer.tunnel.address)
    await Bun.sleep(0)
  }

  /** Whether an attach would wait. */
  get isSettling(): boolean {
    const { id } = this.#peer
    const session = { waitedMs: null, isConfirmed: this.hellos.isConfirmed(id), loss: this.hellos.loss(id) }
    return isSettling({ peer: this.#peer, observed: this.#observed, ...session } as PeerStatus)
  }
}

/** The first end has read its new session and asked; the second has read none yet. */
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

test("a peer with a new device must confirm again", async () => {
  const [first, second] = newPair()
  await second.receiveFrom(first)
  await first.receiveFrom(second)
  first.peerHasNewDevice()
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
