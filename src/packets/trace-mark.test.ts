import { expect, test } from "bun:test"
import * as fc from "fast-check"
import { encodeDatagramMark, encodeEchoMark, encodeSynMark, readDatagramMark, readMark } from "./trace-mark.ts"

const TOKEN = Buffer.from("ffffffff04050607", "hex")
const OTHER = Buffer.from("0001020304050607", "hex")

const ipv4 = (protocol: number, ...payload: Uint8Array[]) =>
  Buffer.concat([Buffer.from([0x45, ...new Uint8Array(8), protocol, ...new Uint8Array(10)]), ...payload])
const frame = (packet: Uint8Array) => Buffer.concat([new Uint8Array(14), packet])
const ECHO = ipv4(1, encodeEchoMark(4, TOKEN, 100))
const SYN = ipv4(6, encodeSynMark({ token: TOKEN, from: "10.0.0.2", to: "10.0.0.3", port: 80 }))
/** A TCP reset that acknowledges 0, as the answer to a SYN with the highest sequence number does. */
const RESET = ipv4(6, new Uint8Array(20).fill(0x14, 13, 14))
const unreachable = (packet: Buffer) => ipv4(1, Uint8Array.of(3, 1, 0, 0, 0, 0, 0, 0), packet.subarray(0, 28))
const FRAMES = [ECHO, SYN, RESET, unreachable(ECHO), unreachable(SYN)].map(frame)

test("recognises its requests, a reset and the shortest ICMP errors, and not those of another trace", () => {
  const read = FRAMES.map((each) => Object.values(readMark(each, TOKEN)!).join(" "))
  expect(read).toEqual(["request 100", "request 84", "reset 84", "error 100", "error 84"])
  expect(FRAMES.filter((each) => readMark(each, OTHER))).toEqual([])
})

const DATAGRAM = encodeDatagramMark({ token: TOKEN, from: "10.0.0.2", to: "10.0.0.3", port: 53 })
const ECHOED = ipv4(17, DATAGRAM.subarray(2, 4), DATAGRAM.subarray(0, 2), DATAGRAM.subarray(4))
const refusal = (packet: Buffer) => ipv4(1, Uint8Array.of(3, 3, 0, 0, 0, 0, 0, 0), packet)

test("tells a datagram from its echo and its refusal, and ignores the refusal of the echo", () => {
  const request = ipv4(17, DATAGRAM)
  const masqueraded = ipv4(17, Uint8Array.of(4, 0), DATAGRAM.subarray(2))
  const packets = [request, masqueraded, ECHOED, refusal(masqueraded), unreachable(request), refusal(ECHOED)]
  const kinds = (token: Buffer) => packets.map((each) => readDatagramMark(frame(each), token)?.kind ?? "-").join(" ")
  expect(kinds(TOKEN)).toBe("request request reply reset error -")
  expect(kinds(OTHER)).toBe("- - - - - -")
})

test("a cut or damaged frame is no error", async () => {
  const damage = fc.array(fc.tuple(fc.nat(70), fc.nat(255)))
  const property = fc.property(
    fc.constantFrom(...FRAMES, frame(refusal(ECHOED))),
    fc.nat(120),
    damage,
    (whole, length, changes) => {
      const bytes = Uint8Array.from(whole.subarray(0, length))
      for (const [at, value] of changes) bytes[at] = value
      expect(() => [readMark(bytes, TOKEN), readDatagramMark(bytes, TOKEN)]).not.toThrow()
    },
  )
  await fc.assert(property, { numRuns: 2_000 })
})
