/** Open requests end with the token that authorised them, on a server and through a client. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test"
import { TokenWatch } from "../../src/api/token-watch.ts"
import { OvlError } from "../../src/base/errors.ts"
import { ManualClock } from "../../src/base/manual-clock.ts"
import { createApp } from "../../src/api/app.ts"
import { type Fixture, openFixture } from "./api-fixture.ts"
import { nextTurn, outlast, until } from "../support/wait.ts"
import { PLAIN_APP } from "./app-options.ts"
import { announcementOf } from "../support/heartbeat.ts"

const ending = (response: Response) =>
  response.bytes().then(
    () => "complete",
    () => "broken off",
  )

describe.each(["server", "client"] as const)("on a %s", (role) => {
  let f: Fixture
  beforeAll(async () => {
    f = await openFixture({ role })
  })
  afterAll(() => f.close())

  const newToken = (ttlMs?: number) => f.node.cluster.createToken({ role: "server", ttlMs })
  const send = (token: string, path: string, init: RequestInit = {}) =>
    fetch(f.url + path, { ...init, headers: { Authorization: `Bearer ${token}` } })

  test("removal breaks off the token's streams and waiting requests, and no others", async () => {
    const { id, token } = await newToken()
    await f.nodeApi.workloads.run({ name: "app", networks: ["red"], detach: true })
    const stop = new AbortController()
    const other = await send(f.tokens.client, "/api/v1/events", { signal: stop.signal })
    const paths = ["/api/v1/events", "/api/v1/workloads/app/logs?follow=true"]
    const streams = await Promise.all(paths.map((path) => send(token, path)))
    const started = Promise.withResolvers<never>()
    let isWaiting = false
    f.nodeApi.pinger.ping = () => {
      isWaiting = true
      return started.promise
    }
    const ping = send(token, "/api/v1/ping", { method: "POST", body: '{"from":"a","to":"b"}' })
    await until(() => isWaiting)
    await f.node.cluster.removeToken({ id })
    expect(await Promise.all(streams.map(ending))).toEqual(["broken off", "broken off"])
    expect([(await ping).status, other.status, f.node.listeners]).toEqual([403, 200, 1])
    stop.abort()
    expect(f.internalErrors).toEqual([])
  })

  test("a complete answer keeps its length, and a token can remove itself", async () => {
    const { id, token } = await newToken()
    const nodes = await send(token, "/api/v1/nodes")
    expect(nodes.headers.get("content-length")).toBe(String((await nodes.bytes()).length))
    await f.node.cluster.announceNode(announcementOf(f.node))
    f.node.cluster.reportProgrammed({ nodeId: f.node.id, revision: Number.MAX_SAFE_INTEGER })
    expect((await send(token, `/api/v1/tokens/${id}`, { method: "DELETE" })).status).toBe(204)
  })

  test("an upload that is not complete is refused", async () => {
    const { id, token } = await newToken()
    const body = new ReadableStream({ start: (stream) => stream.enqueue(Buffer.from('{"name":')) })
    const check = f.node.cluster.checkToken
    let isAdmitted = false
    f.node.cluster.checkToken = (params) => check(params).finally(() => (isAdmitted ||= params.token === token))
    const answer = send(token, "/api/v1/networks", { method: "POST", body })
    await until(() => isAdmitted)
    await f.node.cluster.removeToken({ id })
    expect((await answer).status).toBe(403)
  })
})

test("a blocking query does not return what was written after the removal", async () => {
  const f = await openFixture()
  const { id, token } = await f.node.cluster.createToken({})
  const target = `/v1/kv/a?index=${f.store.revision}&token=${token}`
  const answer = createApp(f.nodeApi, PLAIN_APP).fetch(
    new Request(`https://192.168.1.51${target}`, { headers: { Host: "192.168.1.51" } }),
    {
      listener: { kind: "tcp", loopback: false, scheme: "https" },
      target,
      remote: () => "",
      disableIdleTimeout() {},
    },
  )
  await until(() => f.storeWaits > 0)
  // Only a read that has taken 50 ms has its token checked again.
  await outlast(60)
  await f.node.cluster.removeToken({ id })
  await f.client.kv.put({ key: "a", value: Buffer.from("secret"), flags: 0n })
  expect((await answer).status).toBe(403)
  await f.close()
})

describe("while no server answers", () => {
  async function secondsOpen(expiresAfterS: number): Promise<number> {
    const clock = new ManualClock()
    const checkToken = () => Promise.reject(new OvlError("no_server", "none"))
    const grant = { token: "t", expires: new Date(clock.now() + 1_000 * expiresAfterS).toISOString() }
    let isOpen = true
    const body = new ReadableStream({
      cancel: () => {
        isOpen = false
      },
    })
    await new TokenWatch({ checkToken }, clock).serve(
      grant,
      new Request("http://a/"),
      false,
      async () => new Response(body),
    )
    let seconds = 0
    for (; isOpen && seconds < 100; seconds++) {
      clock.advance(1_000)
      await nextTurn()
    }
    return seconds
  }

  test("a stream ends at the token's expiry, and after a minute at the latest", async () => {
    expect([await secondsOpen(5), await secondsOpen(3_600)]).toEqual([5, 60])
  })
})
