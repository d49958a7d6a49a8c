import { expect, test } from "bun:test"
import { newObservedPeer } from "../../model/tunnel/wireguard.ts"
import type { DesiredPeer } from "../../overlay/tunnel/desired.ts"
import { HandshakeTurns, RESTARTS_AFTER_MS, SECOND_TURN_MS } from "./handshake-turns.ts"

const PEER: DesiredPeer = {
  publicKey: "k",
  allowedIps: [],
  endpoint: null,
  keepaliveSeconds: 2,
  turn: "only",
  instance: "a",
}
const observed = (lastHandshake: number) => new Map([["k", { ...newObservedPeer("k"), lastHandshake }]])
const TIMES = Array.from({ length: 100 }, (_, at) => at * 100)

test("the second node of a pair begins later", () => {
  const begins = (turn: DesiredPeer["turn"], turns = new HandshakeTurns()) =>
    TIMES.find((now) => turns.apply([{ ...PEER, turn }], observed(0), now).peers[0]!.keepaliveSeconds > 0)
  expect([begins("first"), begins("second")]).toEqual([0, SECOND_TURN_MS])
})

test("from behind NAT a peer is created again a few times; with a session only when it has a new device", () => {
  const restarts = (lastHandshake: number, instanceAt: (now: number) => string, turns = new HandshakeTurns()) =>
    TIMES.filter((now) =>
      turns.apply([{ ...PEER, instance: instanceAt(now) }], observed(lastHandshake), now).restart.has("k"),
    )
  expect(restarts(0, () => "a")).toEqual(RESTARTS_AFTER_MS)
  expect(restarts(1, (now) => (now < 5_000 ? "a" : "b"))).toEqual([5_000])
})
