/** What the tunnel reads: messages of other nodes, and the answers of both implementations of WireGuard. Fuzzed. */
import { expect, test } from "bun:test"
import { errnoOf, parseDevice, setRequest } from "../../src/kernel/tunnel/wireguard-go.ts"
import { SeededRandom } from "../support/seeded-random.ts"
import { decodeHello, decodeProbe, encodeHello, encodeProbe, type Hello } from "../../src/agent/tunnel/messages.ts"
import { OvlError } from "../../src/base/errors.ts"
import { ipBytes } from "../../src/model/addresses/ip.ts"
import { newObservedPeer, splitEndpoint } from "../../src/model/tunnel/wireguard.ts"
import { forEachMessage, MessageWriter } from "../../src/netlink/message.ts"
import type { QuerySocket } from "../../src/netlink/request.ts"
import { familyId, getDevice, openGenericSocket, setDevice } from "../../src/netlink/wireguard.ts"

const key = (byte: number) => Buffer.alloc(32, byte).toString("base64")
const DEVICE = {
  privateKey: key(1),
  port: 4794,
  peers: [
    { ...newObservedPeer(key(2)), endpoint: "192.168.1.52:4794", allowedIps: ["247.110.0.2/32", "247.111.0.0/16"] },
    { ...newObservedPeer(key(3)), endpoint: "[fd00::3]:4795", keepaliveSeconds: 25 },
  ],
}

/** Copies with one changed byte from `from` on, some of them cut short. */
function* mutations(bytes: Uint8Array, from = 0): Generator<Buffer> {
  const random = new SeededRandom(1)
  for (let round = 0; round < 2_000; round++) {
    const copy = Buffer.from(bytes)
    copy[random.whole(from, copy.length - 1)]! ^= random.whole(1, 255)
    yield random.happens(0.2) ? copy.subarray(0, random.below(copy.length)) : copy
  }
}

test("a probe is accepted only unchanged and with the receiver's secret", () => {
  const probe = { kind: "ask", from: "a".repeat(64), target: "255.255.255.254:65535", sentAt: 2 ** 42 } as const
  const bytes = encodeProbe(probe, "secret")
  expect(["secret", "other", null].map((secret) => decodeProbe(bytes, () => secret))).toEqual([probe, null, null])
  for (const changed of mutations(bytes, 4)) expect(decodeProbe(changed, () => "secret")).toBeNull()
})

test("a hello names only endpoints on the underlay", () => {
  const offering = (endpoint: string): Hello => ({
    kind: "ask",
    full: true,
    offer: { secret: "s".repeat(32), candidates: [endpoint], opened: [] },
  })
  const hello = offering("203.0.113.1:4794")
  expect([encodeHello(hello, 1_412).length, decodeHello(encodeHello(hello, 1_412))]).toEqual([1_412, hello])
  for (const seen of ["127.0.0.1:53", "247.111.0.2:4794", "10.0.0.1:70000", "10.0.0.1:1\nremove=true", "host:1"])
    expect(decodeHello(encodeHello(offering(seen), 0))).toBeNull()
  for (const changed of mutations(encodeHello(hello, 0))) {
    const seen = decodeHello(changed)?.offer?.candidates[0]
    if (seen) expect(ipBytes(splitEndpoint(seen).address)).toHaveLength(4)
  }
})

test("the text of wireguard-go is read as it is written, and any other gives whole numbers", () => {
  expect(parseDevice(setRequest(DEVICE))).toEqual(DEVICE)
  expect(["errno=0\n", "errno=0\n\n", "tx_bytes=1\nerrno=-98\n\n"].map(errnoOf)).toEqual([null, 0, 98])
  for (const changed of mutations(Buffer.from(setRequest(DEVICE)))) {
    const { port, peers } = parseDevice(changed.toString())
    expect([port, ...peers.map((peer) => peer.keepaliveSeconds)].every(Number.isInteger)).toBe(true)
  }
})

test("netlink messages are read as they are written, and damaged ones are refused as such", () => {
  const writer = new MessageWriter(0)
  const begin = (type: number) => {
    writer.begin(type, 0, 0)
    return writer
  }
  setDevice({ begin, end: () => writer.end() }, 30, "ovl-wg", DEVICE)
  const read = (bytes: Uint8Array) => {
    const dump: QuerySocket["dump"] = (_type, _answer, _build, decode) => {
      const parts: NonNullable<ReturnType<typeof decode>>[] = []
      forEachMessage(bytes, bytes.length, (message) => parts.push(decode(message)!))
      return parts
    }
    return getDevice({ dump } as QuerySocket, 30, "ovl-wg")
  }
  const bytes = writer.bytes.subarray(0, writer.position)
  expect(read(bytes)).toEqual(DEVICE)
  for (const changed of mutations(bytes)) {
    try {
      read(changed)
    } catch (error) {
      expect(error).toBeInstanceOf(OvlError)
    }
  }
})

test("the kernel resolves families of generic netlink", () => {
  using socket = openGenericSocket()
  expect([familyId(socket, "nlctrl"), familyId(socket, "ovl-none")]).toEqual([16, null])
})
