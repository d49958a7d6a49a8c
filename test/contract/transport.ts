/**
 * The contract of every node-to-node transport, over TLS and in memory: calls, subscriptions, closing, limits. Tests that
 * use the memory transport rely on it.
 */
import { afterEach, beforeEach, describe, expect, test } from "bun:test"
import { OvlError } from "../../src/base/errors.ts"
import { CLIENT, closed, CLUSTER, codeOf, OTHER, SERVER, Stage, type TransportHarness } from "./transport-harness.ts"
import { nextTurn, until, watchForAbsence } from "../support/wait.ts"

export function transportContract(transport: string, makeHarness: () => Promise<TransportHarness>): void {
  describe(`transport contract: ${transport}`, () => {
    const stage = new Stage()
    beforeEach(() => stage.open(makeHarness))
    afterEach(() => stage.close())

    test("a call is answered, and both sides know the peer's identity", async () => {
      const { connection, address } = await stage.pair()
      expect(connection.remote).toEqual({ address, identity: SERVER, cluster: CLUSTER })
      const params = { name: "red", nested: [1, null, "ü", { $bytes: "mine" }], value: new Uint8Array([0, 1, 255]) }
      expect(await connection.call("echo", params)).toEqual(params)
      expect(await connection.call("echo", undefined)).toBeUndefined()
      expect(stage.handler.seen).toEqual(["swarm-02 connected", "swarm-02 calls echo", "swarm-02 calls echo"])
    })

    test("an error keeps code, kind and hint; an unexpected one becomes internal", async () => {
      const { connection } = await stage.pair()
      const error = await connection.call("fail", null).catch((thrown: OvlError) => thrown)
      expect(error).toMatchObject({ code: "name_taken", kind: "conflict", hint: "h", exitStatus: 4 })
      expect((error as OvlError).message).toBe("network red: the name is taken")
      expect(await codeOf(connection.call("crash", null))).toBe("internal")
      expect(await connection.call("echo", "still there")).toBe("still there")
    })

    test("a thousand concurrent calls receive their own answers", async () => {
      const { connection } = await stage.pair()
      const numbers = Array.from({ length: 1_000 }, (_, i) => i)
      expect(await Promise.all(numbers.map((i) => connection.call("echo", { i })))).toEqual(numbers.map((i) => ({ i })))
    })

    test("calls are answered out of order", async () => {
      const { connection } = await stage.pair()
      const first = connection.call("hold", "first")
      expect(await connection.call("echo", "second")).toBe("second")
      stage.handler.held[0]?.()
      expect(await first).toBe("first")
    })

    test("a call without an answer times out, and the late answer is ignored", async () => {
      const { connection } = await stage.pair()
      expect(await codeOf(connection.call("hold", 1, { timeoutMs: 20 }))).toBe("peer_timeout")
      stage.handler.held[0]?.()
      expect(await connection.call("echo", 2)).toBe(2)
    })

    test("a subscription delivers in order and ends", async () => {
      const { connection } = await stage.pair()
      const got: unknown[] = []
      const end = await new Promise<OvlError | undefined>((resolve) => {
        connection.subscribe("count", 5_000, (message) => got.push(message), resolve)
      })
      expect(end).toBeUndefined()
      expect(got).toEqual(Array.from({ length: 5_000 }, (_, i) => i))
    })

    test("a subscription ends with the handler's error, thrown or passed to end", async () => {
      const { connection } = await stage.pair()
      const thrown = await new Promise<OvlError | undefined>((r) => connection.subscribe("fail", null, () => {}, r))
      expect(thrown).toMatchObject({ code: "network_not_found", kind: "not_found" })
      const given = new Promise<OvlError | undefined>((r) => connection.subscribe("events", null, () => {}, r))
      await until(() => stage.handler.publishers.length === 1)
      stage.handler.publishers[0]?.end(new OvlError("compacted", "events: too old"))
      expect(await given).toMatchObject({ code: "compacted" })
    })

    test("closing a subscription ends it at the publisher, without further messages", async () => {
      const { connection } = await stage.pair()
      const got: unknown[] = []
      const subscription = connection.subscribe(
        "events",
        null,
        (m) => got.push(m),
        () => got.push("end"),
      )
      await until(() => stage.handler.publishers.length === 1)
      stage.handler.publishers[0]?.send("one")
      await until(() => got.length === 1)
      subscription.close()
      subscription.close()
      stage.handler.publishers[0]?.send("two")
      await until(() => stage.handler.seen.includes("events over"))
      await connection.call("echo", null)
      expect(got).toEqual(["one"])
    })

    test("closing rejects pending calls, ends subscriptions, and notifies both sides once", async () => {
      const { connection } = await stage.pair()
      const pending = codeOf(connection.call("hold", null))
      const ended = new Promise((resolve) =>
        connection.subscribe(
          "events",
          null,
          () => {},
          (e) => resolve(e?.code),
        ),
      )
      await until(() => stage.handler.publishers.length === 1 && stage.handler.held.length === 1)
      connection.close()
      connection.close()
      expect(await pending).toBe("peer_closed")
      expect(await ended).toBe("peer_closed")
      expect(await closed(connection)).toBeUndefined()
      expect(await codeOf(connection.call("echo", null))).toBe("peer_closed")
      const late = new Promise((resolve) =>
        connection.subscribe(
          "events",
          null,
          () => {},
          (e) => resolve(e?.code),
        ),
      )
      expect(await late).toBe("peer_closed")
      await until(() => stage.handler.seen.includes("swarm-02 disconnected"))
      // The answer to a disconnected caller is dropped.
      stage.handler.held[0]?.()
      await watchForAbsence(5)
      expect(stage.handler.seen.filter((line) => /disconnected|over/.test(line)).sort()).toEqual([
        "events over",
        "swarm-02 disconnected",
      ])
    })

    test("closing the listener disconnects its peers and frees the port; it can be repeated", async () => {
      const { listener, connection } = await stage.pair()
      const pending = codeOf(connection.call("hold", null))
      await until(() => stage.handler.held.length === 1)
      await Promise.all([listener.close(), listener.close()])
      expect(await pending).toBe("peer_closed")
      expect(await closed(connection)).toBe("peer_closed")
      const again = await stage.listen({ port: listener.port })
      expect(again.listener.port).toBe(listener.port)
    })

    test("both sides can close at the same time", async () => {
      const { listener, connection } = await stage.pair()
      connection.close()
      await listener.close()
      expect(await closed(connection)).toBeUndefined()
      expect(stage.handler.seen).toEqual(["swarm-02 connected", "swarm-02 disconnected"])
    })

    test("a message over the sender's limit is refused, and the connection stays open", async () => {
      const limits = { frameMaxBytes: 10_000 }
      const { address } = await stage.listen({ limits })
      const connection = await stage.harness.connect({ address, expect: CLUSTER, limits }, CLIENT)
      expect(await codeOf(connection.call("echo", "x".repeat(10_000)))).toBe("frame_too_large")
      expect(await codeOf(connection.call("large", 10_000))).toBe("frame_too_large")
      expect(await connection.call("echo", "x".repeat(9_000))).toHaveLength(9_000)
    })

    test("answers that together exceed the send queue are paced, or said to be lost", async () => {
      const { connection } = await stage.pair({ limits: { queueMaxBytes: 100_000 } })
      const burst = async (length: number) => {
        const calls = Array.from({ length }, () => connection.call("bytes", 10_000))
        const outcomes = calls.map((call) => call.then(() => "answered").catch(({ code }) => code))
        return [...new Set(await Promise.all(outcomes))]
      }
      expect(await burst(30)).toEqual(["answered"])
      expect(await burst(100)).toEqual(["answered", "outcome_unknown"])
      expect(await connection.call("echo", 1)).toBe(1)
    })

    test("a frame over the receiver's limit closes the connection with an error", async () => {
      const { connection } = await stage.pair({ limits: { frameMaxBytes: 10_000 } })
      expect(await codeOf(connection.call("echo", "x".repeat(20_000)))).toBe("frame_too_large")
      expect(await closed(connection)).toBe("frame_too_large")
    })

    test("calls over the limit are refused as busy", async () => {
      const { connection } = await stage.pair({ limits: { callsMax: 2 } })
      const held = [connection.call("hold", 1), connection.call("hold", 2)]
      expect(await codeOf(connection.call("echo", 3))).toBe("peer_busy")
      for (const release of stage.handler.held) release()
      expect(await Promise.all(held)).toEqual([1, 2])
      expect(await connection.call("echo", 4)).toBe(4)
    })

    test("subscriptions over the limit are refused as busy", async () => {
      const { connection } = await stage.pair({ limits: { subscriptionsMax: 1 } })
      connection.subscribe(
        "events",
        null,
        () => {},
        () => {},
      )
      const end = await new Promise<OvlError | undefined>((r) => connection.subscribe("events", null, () => {}, r))
      expect(end).toMatchObject({ code: "peer_busy" })
    })

    test("a subscriber that does not read is disconnected; others continue", async () => {
      const { address } = await stage.listen({ limits: { queueMaxBytes: 1_000_000 } })
      const slow = await stage.harness.connectHeld({ address, expect: CLUSTER }, CLIENT)
      const other = await stage.harness.connect({ address, expect: CLUSTER }, OTHER)
      slow.connection.subscribe(
        "events",
        null,
        () => {},
        () => {},
      )
      await until(() => stage.handler.publishers.length === 1)
      slow.freeze()
      const message = "x".repeat(100_000)
      // The system's socket buffers add to the limit.
      for (let i = 0; i < 1_000 && !stage.handler.seen.includes("events over"); i++) {
        stage.handler.publishers[0]?.send(message)
        await nextTurn()
      }
      expect(stage.handler.seen).toContain("events over")
      expect(stage.handler.seen).toContain("swarm-02 disconnected")
      expect(await other.call("echo", 1)).toBe(1)
      slow.thaw()
      expect(await closed(slow.connection)).toBe("peer_closed")
    })

    test("a large request for which the queue has no room is refused, and a small one passes", async () => {
      const { address } = await stage.listen()
      const limits = { queueMaxBytes: 1_000_000 }
      const connection = await stage.harness.connect({ address, expect: CLUSTER, limits }, CLIENT)
      const echo = (length: number) =>
        connection.call("echo", "x".repeat(length)).then(
          () => "answered",
          ({ code }) => code,
        )
      const outcomes = await Promise.all([460_000, 476_500, 460_000, 900, 900, 900].map(echo))
      expect(outcomes).toEqual(["answered", "answered", "peer_busy", "answered", "answered", "answered"])
    })

    test("when small requests exceed the queue, those that were sent end as lost", async () => {
      const { address } = await stage.listen()
      const limits = { queueMaxBytes: 10_000 }
      const connection = await stage.harness.connect({ address, expect: CLUSTER, limits }, CLIENT)
      const codes = new Set<string | undefined>()
      for (let at = 0; at < 20; at++) {
        const subscription = connection.subscribe(
          "events",
          "x".repeat(900),
          () => {},
          (error) => {
            subscription.close()
            codes.add(error?.code)
          },
        )
      }
      expect(await closed(connection)).toBe("peer_too_slow")
      expect([...codes]).toEqual(["peer_closed", "peer_too_slow"])
    })

    test("both sides notice a silent peer", async () => {
      const limits = { keepAliveMs: 20, silentKeepAlivesMax: 5 }
      const { address } = await stage.listen({ limits })
      const { connection, freeze } = await stage.harness.connectHeld({ address, expect: CLUSTER, limits }, CLIENT)
      await watchForAbsence(150)
      expect(await connection.call("echo", "idle is not dead")).toBe("idle is not dead")
      freeze()
      expect(await closed(connection)).toBe("peer_closed")
      await until(() => stage.handler.seen.includes("swarm-02 disconnected"))
    })

    test("the client can request more frequent keep-alives", async () => {
      const { address } = await stage.listen()
      const limits = { keepAliveMs: 50, silentKeepAlivesMax: 5 }
      const { connection, freeze } = await stage.harness.connectHeld({ address, expect: CLUSTER, limits }, CLIENT)
      await watchForAbsence(500)
      expect(await connection.call("echo", "idle is not dead")).toBe("idle is not dead")
      freeze()
      expect(await closed(connection)).toBe("peer_closed")
    })

    test("the client can change the keep-alive interval of both sides", async () => {
      const { address } = await stage.listen()
      const limits = { keepAliveMs: 50, silentKeepAlivesMax: 5 }
      const { connection, freeze } = await stage.harness.connectHeld({ address, expect: CLUSTER, limits }, CLIENT)
      for (const intervalMs of [2_000, 50]) {
        connection.keepAliveEvery(intervalMs)
        await watchForAbsence(500)
        expect(await connection.call("echo", intervalMs)).toBe(intervalMs)
      }
      freeze()
      expect(await closed(connection)).toBe("peer_closed")
    })

    test("connecting without a listener, and listening on a used port", async () => {
      const { listener, address } = await stage.listen()
      expect(await codeOf(stage.listen({ port: listener.port }))).toBe("port_in_use")
      await listener.close()
      const error = await stage.harness
        .connect({ address, expect: CLUSTER }, CLIENT)
        .catch((thrown: OvlError) => thrown)
      expect(error).toMatchObject({ code: "peer_refused", kind: "unavailable" })
      expect((error as OvlError).message).toBe(`connecting to ${address}: connection refused`)
    })

    test("no more connections than allowed", async () => {
      const { address } = await stage.listen({ limits: { connectionsMax: 1 } })
      const first = await stage.harness.connect({ address, expect: CLUSTER }, CLIENT)
      expect(await codeOf(stage.harness.connect({ address, expect: CLUSTER }, OTHER))).toBe("peer_closed")
      expect(await first.call("echo", 1)).toBe(1)
    })
  })
}
