/** A change whose answer is missing says that it may have been made. */
import { afterAll, beforeAll, expect, spyOn, test } from "bun:test"
import { join } from "node:path"
import { createApp } from "../../src/api/app.ts"
import { listenUnix } from "../../src/api/http-listeners.ts"
import type { ErrorCode } from "../../src/base/codes/codes.ts"
import { OvlError } from "../../src/base/errors.ts"
import { createClient } from "../../src/client/client.ts"
import { send } from "../../src/client/http.ts"
import { dataDisk } from "../../src/linux/files/disk-thread.ts"
import { type Fixture, openFixture } from "./api-fixture.ts"
import { PLAIN_APP } from "./app-options.ts"

let f: Fixture
beforeAll(async () => {
  f = await openFixture()
})
afterAll(() => f.close())

const WRITE = { key: "busy", value: new Uint8Array(), flags: 0n }
const failure = (work: Promise<unknown>) =>
  work.then(
    () => "ok",
    ({ code, exitStatus, message }: OvlError) =>
      `${code} ${exitStatus}${message.endsWith("may have been done") ? " unknown" : ""}`,
  )

test.each(["peer_timeout", "peer_closed"] as const)("%s between a client node and its server", async (code) => {
  const lose = () => Promise.reject(new OvlError(code, "/v1/kv/busy: no answer"))
  const cluster = { ...f.node.cluster, createToken: lose, listTokens: lose }
  const node = Object.assign(Object.create(f.node), { store: null, forwardRequest: lose, cluster })
  const socket = join(f.dir, "client.sock")
  const listener = await listenUnix(createApp({ ...f.nodeApi, node }, PLAIN_APP), socket)
  const client = createClient({ socket })
  const { kv } = client
  const writes = [kv.put(WRITE), kv.putAll([WRITE]), kv.delete("a"), kv.restoreSnapshot(new Blob(["x"]))]
  expect(await Promise.all(writes.map(failure))).toEqual(writes.map(() => "outcome_unknown 6 unknown"))
  const session = await send({ socket }, { method: "PUT", target: "/v1/session/create" })
  expect([session.status, await session.text()]).toEqual([500, expect.stringContaining("may have been done")])
  expect(await failure(client.createToken({}))).toBe(`${code} 6 unknown`)
  expect([await failure(kv.get("a")), await failure(client.list("tokens"))]).toEqual(["no_leader 6", `${code} 6`])
  await listener.close()
})

test("the code of an error on Consul's paths does not depend on its text", async () => {
  let error: OvlError
  const node = Object.assign(Object.create(f.node), { store: null, forwardRequest: () => Promise.reject(error) })
  const socket = join(f.dir, "codes.sock")
  const listener = await listenUnix(createApp({ ...f.nodeApi, node }, PLAIN_APP), socket)
  const reported = (code: ErrorCode, message: string) => {
    error = new OvlError(code, message, { kind: "unavailable" })
    return failure(createClient({ socket }).kv.put(WRITE))
  }
  expect(await reported("outcome_unknown", "other words")).toBe("outcome_unknown 6")
  expect(await reported("store_replaced", "other words")).toBe("store_replaced 6")
  expect(await reported("store_failed", "the disk: timed out")).toBe("kv_failed 1")
  await listener.close()
})

test("a daemon that ends during the second write of a connection is not reported as absent", async () => {
  const socket = join(f.dir, "dying.sock")
  let requests = 0
  const server = Bun.listen({
    unix: socket,
    socket: {
      data(connection, bytes) {
        if (!bytes.includes("PUT ")) return
        if (++requests === 1) connection.write("HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ntrue")
        else server.stop(true)
      },
    },
  })
  const { kv } = createClient({ socket })
  expect([await failure(kv.put(WRITE)), await failure(kv.put(WRITE))]).toEqual(["ok", "connection_lost 6"])
})

test("an attach and a detach fail while a state file is not saved, unlike a change of the cluster alone", async () => {
  await f.client.create("networks", { name: "red" })
  const saved = spyOn(dataDisk, "commit").mockRejectedValue(new OvlError("disk_not_responding", "not saved yet"))
  const outcomes = {
    network: await failure(f.client.create("networks", { name: "blue" })),
    attach: await failure(f.client.attach({ network: "red", name: "web", netns: "/run/netns/web" })),
    detach: await failure(f.client.detach("web.red")),
  }
  saved.mockRestore()
  expect(outcomes).toEqual({ network: "ok", attach: "disk_not_responding 6", detach: "disk_not_responding 6" })
})
