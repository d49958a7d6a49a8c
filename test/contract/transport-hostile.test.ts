/** A TLS listener with misbehaving peers: no TLS, malformed frames, silence. */
import { afterEach, beforeEach, describe, expect, test } from "bun:test"
import { connect as tcpConnect } from "node:net"
import { connect as tlsConnect, type TLSSocket } from "node:tls"
import { asOvlError, OvlError } from "../../src/base/errors.ts"
import { ManualClock } from "../../src/base/manual-clock.ts"
import { encodeFrame, FrameDecoder, FrameType, PROTOCOL_VERSION } from "../../src/transport/session/frames.ts"
import type { PeerLimits, PeerListener } from "../../src/transport/peer.ts"
import { connectTls } from "../../src/transport/tls/connect-tls.ts"
import { listenTls } from "../../src/transport/tls/listen-tls.ts"
import { CLIENT, CLUSTER, SERVER } from "./transport-harness.ts"
import { credentialsOf } from "./transport-tls-fixture.ts"
import { seededRandom } from "../support/seed.ts"
import { VERSION } from "../../src/base/version.ts"
import { until } from "../support/wait.ts"

const RELEASE = { protocol: PROTOCOL_VERSION, protocolMin: PROTOCOL_VERSION, version: VERSION }
const HELLO = encodeFrame(FrameType.hello, 0, { ...RELEASE, ...CLUSTER }, 1_000)
const frame = (type: FrameType, id: number, body: unknown) => encodeFrame(type, id, body, 1_000_000)

describe("a hostile peer", () => {
  let listener: PeerListener
  let posted: number[]
  let listenerClock: ManualClock
  const limits = {
    frameMaxBytes: 10_000,
    unauthenticatedTimeoutMs: 300,
    unauthenticatedMax: 4,
  } satisfies Partial<PeerLimits>

  beforeEach(async () => {
    posted = []
    listenerClock = new ManualClock()
    listener = await listenTls({
      host: "127.0.0.1",
      port: 0,
      cluster: CLUSTER,
      handler: {
        call: (_method, params) => (params === "hold" ? new Promise(() => {}) : Promise.resolve(params)),
        subscribe: () => {},
        posted: (kind) => {
          posted.push(kind)
        },
      },
      limits,
      clock: listenerClock,
      credentials: await credentialsOf(SERVER, "ours"),
    })
  })
  afterEach(async () => {
    await stillWorks()
    await listener.close()
  })

  test.each([
    [[999, 999, 999], "connected"],
    [[1_000], "peer_timeout"],
    [[0, 1_000], "peer_timeout"],
    [[0, 0, 1_000], "peer_timeout"],
  ])("a server that takes %j ms for TCP, TLS and the greeting, with a limit of 1 s: %s", async (stepsMs, outcome) => {
    const clock = new ManualClock()
    const left = [...stepsMs]
    const onStep = () => clock.advance(left.shift() ?? 0)
    const to = { address: `127.0.0.1:${listener.port}`, expect: CLUSTER, timeoutMs: 1_000, onStep, clock }
    const connecting = connectTls({ ...to, credentials: await credentialsOf(CLIENT, "ours") })
    onStep()
    const connection = await connecting.catch(asOvlError)
    expect([connection instanceof OvlError ? connection.code : "connected", left]).toEqual([outcome, []])
    if (!(connection instanceof OvlError)) connection.close()
  })

  /** Whatever happened, an honest peer is served. */
  async function stillWorks() {
    const credentials = await credentialsOf(CLIENT, "ours")
    const connection = await connectTls({ address: `127.0.0.1:${listener.port}`, credentials, expect: CLUSTER })
    expect(await connection.call("echo", "alive")).toBe("alive")
    connection.close()
  }

  /** Sends bytes as a member with a valid certificate. Returns the reason for the close, or "closed". */
  function sendRaw(...messages: Uint8Array[]): Promise<string> {
    return afterHandshake((socket) => {
      for (const message of messages) socket.write(message)
    })
  }

  async function afterHandshake(act: (socket: TLSSocket) => void): Promise<string> {
    const { cert, key, ca } = await credentialsOf(CLIENT, "ours")
    const socket = tlsConnect({
      host: "127.0.0.1",
      port: listener.port,
      cert,
      key,
      ca,
      checkServerIdentity: () => undefined,
    })
    const decoder = new FrameDecoder(1_000_000)
    let code = "closed"
    socket.on("data", (bytes: Uint8Array) => {
      for (const { type, body } of decoder.push(bytes)) {
        if (type === FrameType.close) code = (body as { code: string }).code
      }
    })
    socket.on("error", () => {})
    socket.once("secureConnect", () => act(socket))
    await new Promise((resolve) => socket.once("close", resolve))
    return code
  }

  /** Sends bytes without any TLS and waits until the other side has had enough. */
  async function rawTcp(bytes: string): Promise<void> {
    const socket = tcpConnect(listener.port, "127.0.0.1")
    socket.on("error", () => {})
    socket.on("data", () => {})
    socket.write(bytes)
    await new Promise((resolve) => socket.once("close", resolve))
  }

  /** Lets the listener's time pass until the connections have closed. */
  async function timeOut(connections: Promise<unknown>[]): Promise<void> {
    const closed = Promise.all(connections)
    await until(() => {
      listenerClock.advance(limits.unauthenticatedTimeoutMs)
      return Bun.peek.status(closed) !== "pending"
    }, "the connections have closed")
  }

  test("connections without TLS, and silent ones, are closed", async () => {
    await timeOut([rawTcp("GET / HTTP/1.1\r\n\r\n"), rawTcp(""), rawTcp("\x16\x03\x01\xff\xff")])
  })

  test("silent connections do not lock out nodes", async () => {
    const silent = Array.from({ length: 20 }, () => rawTcp(""))
    await stillWorks()
    await timeOut(silent)
  })

  test("a missing or malformed greeting", async () => {
    expect(await sendRaw(frame(FrameType.call, 1, { method: "echo" }))).toBe("protocol_violation")
    expect(await sendRaw(frame(FrameType.hello, 0, null))).toBe("protocol_violation")
    expect(
      await sendRaw(frame(FrameType.hello, 0, { protocol: 1, protocolMin: 1, version: VERSION, ...CLUSTER })),
    ).toBe("wrong_protocol")
    const newer = { protocol: PROTOCOL_VERSION + 2, protocolMin: PROTOCOL_VERSION + 1, version: VERSION }
    expect(await sendRaw(frame(FrameType.hello, 0, { ...newer, ...CLUSTER }))).toBe("wrong_protocol")
    const nobody = { ...RELEASE, clusterId: null, recoveryEpoch: null }
    expect(await sendRaw(frame(FrameType.hello, 0, nobody))).toBe("wrong_cluster")
  })

  test("silence after the handshake", async () => {
    const secured = Promise.withResolvers<unknown>()
    const reason = afterHandshake(secured.resolve)
    await secured.promise
    // The listener has read the end of that handshake when it has served a later connection.
    await stillWorks()
    await timeOut([reason])
    expect(await reason).toBe("peer_closed")
  })

  test("malformed frames", async () => {
    expect(await sendRaw(HELLO, Buffer.from("ffffffff", "hex"))).toBe("frame_too_large")
    expect(await sendRaw(HELLO, Buffer.from("0000000163", "hex"))).toBe("frame_malformed")
    expect(await sendRaw(HELLO, Buffer.from("000000060500000001", "hex"), Buffer.from("{"))).toBe("frame_malformed")
    expect(await sendRaw(HELLO, seededRandom().bytes(50_000))).toMatch(/^frame_/)
  })

  test("unexpected frame types and duplicate call ids", async () => {
    expect(await sendRaw(HELLO, HELLO)).toBe("protocol_violation")
    expect(await sendRaw(HELLO, frame(FrameType.answer, 1, 1))).toBe("protocol_violation")
    const held = frame(FrameType.call, 1, { method: "echo", params: "hold" })
    expect(await sendRaw(HELLO, held, held)).toBe("protocol_violation")
    const subscribe = frame(FrameType.subscribe, 1, { method: "events" })
    expect(await sendRaw(HELLO, subscribe, subscribe)).toBe("protocol_violation")
  })

  test("posts before the greeting, and too large ones", async () => {
    const post = (bytes: Uint8Array) => encodeFrame(FrameType.post, 1, bytes, 1_000_000)
    expect(await sendRaw(post(new Uint8Array(1)))).toBe("protocol_violation")
    expect(await sendRaw(HELLO, post(new Uint8Array(20_000)))).toBe("frame_too_large")
    expect(await sendRaw(HELLO, post(new Uint8Array(20_000)).subarray(0, 9))).toBe("frame_too_large")
    expect(posted).toEqual([])
  })

  test("an incomplete frame at the end of the connection", async () => {
    const { cert, key, ca } = await credentialsOf(CLIENT, "ours")
    const socket = tlsConnect({
      host: "127.0.0.1",
      port: listener.port,
      cert,
      key,
      ca,
      checkServerIdentity: () => undefined,
    })
    socket.resume()
    const halfPost = encodeFrame(FrameType.post, 1, new Uint8Array(100), 1_000).subarray(0, 50)
    socket.once("secureConnect", () => socket.end(Buffer.concat([HELLO, halfPost])))
    await new Promise((resolve) => socket.once("close", resolve))
    expect(posted).toEqual([])
  })
})

test("a foreign address is refused", async () => {
  const credentials = await credentialsOf(SERVER, "ours")
  const handler = { call: async () => null, subscribe: () => {} }
  const error = await listenTls({ host: "192.0.2.1", port: 0, cluster: CLUSTER, handler, credentials }).catch((e) => e)
  expect(error).toBeInstanceOf(OvlError)
  expect(error).toMatchObject({
    code: "address_not_local",
    message: "listening on 192.0.2.1:0: this host has no such address",
    exitStatus: 2,
  })
})

test("an expired or future certificate is refused", async () => {
  const handler = { call: async () => null, subscribe: () => {} }
  const credentials = await credentialsOf(SERVER, "ours")
  const listener = await listenTls({ host: "127.0.0.1", port: 0, cluster: CLUSTER, handler, credentials })
  // Certificates are backdated; this one ended half an hour ago.
  const expired = await credentialsOf(CLIENT, "ours", -0.02)
  const address = `127.0.0.1:${listener.port}`
  const error = await connectTls({ address, credentials: expired, expect: CLUSTER }).catch((e) => e)
  await listener.close()
  expect(error).toMatchObject({ code: "certificate_refused", hint: "check the clocks of both nodes" })
})
