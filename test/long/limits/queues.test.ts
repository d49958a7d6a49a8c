/** `make test SUITE=limits`: forwarded requests and their answers that exceed a connection's queue or frame. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { type TestNode, withCluster } from "../../support/cluster.ts"
import type { HttpResponse } from "../../support/http-connection.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { startServers } from "../../support/servers.ts"
import { eventually } from "../../support/wait.ts"
import { ask, PATIENCE_MS, VALUE } from "./large-requests.ts"

setDefaultTimeout(300_000)
const REFUSED = "refused"

/** Returns the different answers that the watchers get when the keys below one prefix are created. */
function watch({ watchers, keys }: { watchers: number; keys: number }): Promise<string[]> {
  return withCluster({ nodes: ["server", "client"] }, async ({ nodes }) => {
    const [server, client] = nodes as [TestNode, TestNode]
    await ask(server, "PUT", "/v1/kv/app/0", "first")
    const [{ ModifyIndex }] = JSON.parse((await ask(server, "GET", "/v1/kv/app/0")).body)
    const answers = Array.from({ length: watchers }, async () => {
      const { status, body } = await ask(client, "GET", `/v1/kv/app?recurse&index=${ModifyIndex}`)
      if (status === 500 && body.includes("wait to be sent")) return REFUSED
      return status === 200 ? `${JSON.parse(body).length} keys` : `${status} ${body}`
    })
    // It follows the blocking queries on the node's connection.
    await ask(client, "GET", "/v1/kv/app/0")
    const writes = Array.from({ length: keys }, (_, at) => ({
      KV: { Verb: "set", Key: `app/${at}`, Value: btoa(VALUE) },
    }))
    expect((await ask(server, "PUT", "/v1/txn", JSON.stringify(writes))).status).toBe(200)
    const different = [...new Set(await Promise.all(answers))].sort()
    expect(client.daemon!.stderr.match(/connected to a server/g)).toHaveLength(1)
    return different
  })
}

describeAsRoot("watchers of large values on a client node", () => {
  test("all get the value", async () => {
    expect(await watch({ watchers: 350, keys: 1 })).toEqual(["1 keys"])
  })

  test("all get an answer of several pieces", async () => {
    expect(await watch({ watchers: 120, keys: 4 })).toEqual(["4 keys"])
  })

  test("beyond the limit some may be refused, and the others get the value", async () => {
    const answers = await watch({ watchers: 1_000, keys: 1 })
    expect(answers.filter((answer) => answer !== REFUSED)).toEqual(["1 keys"])
  })
})

describeAsRoot("large writes on a client node", () => {
  test("each of a burst is written, refused or of unknown outcome, and the node keeps its connection", () =>
    withCluster({ nodes: ["server", "client"] }, async ({ nodes }) => {
      const [server, client] = nodes as [TestNode, TestNode]
      server.daemon!.signal("SIGSTOP")
      const writes = Array.from({ length: 200 }, (_, at) => ask(client, "PUT", `/v1/kv/${at}`, VALUE))
      await Promise.race(writes).finally(() => server.daemon!.signal("SIGCONT"))
      const answers = await Promise.all(writes)
      await eventually("a write", async () => (await ask(client, "PUT", "/v1/kv/last")).status === 200, PATIENCE_MS)
      const keys: string[] = JSON.parse((await ask(client, "GET", "/v1/kv/?keys")).body)
      const isTrue = ({ status, body }: HttpResponse, at: number) =>
        body.includes("it may have been done") || keys.includes(String(at)) === (status === 200)
      expect(answers.filter((answer, at) => !isTrue(answer, at))).toEqual([])
      expect(client.daemon!.stderr.match(/connected to a server/g)).toHaveLength(1)
    }))
})

describeAsRoot("forwarded transactions that write, and read large values", () => {
  async function withFollower(use: (follower: TestNode) => Promise<void>): Promise<void> {
    const cluster = await startServers(["leader", "follower"])
    try {
      await ask(cluster.node("follower"), "PUT", "/v1/kv/large", VALUE)
      await use(cluster.node("follower"))
    } finally {
      await cluster.close()
    }
  }

  function writeAndRead(node: TestNode, key: string, reads: number): Promise<HttpResponse> {
    const gets = Array.from({ length: reads }, () => ({ KV: { Verb: "get", Key: "large" } }))
    return ask(node, "PUT", "/v1/txn", JSON.stringify([{ KV: { Verb: "set", Key: key } }, ...gets]))
  }

  test("a burst on a follower is answered", () =>
    withFollower(async (follower) => {
      const answers = await Promise.all(Array.from({ length: 40 }, (_, at) => writeAndRead(follower, `${at}`, 10)))
      expect(answers.filter(({ status }) => status !== 200).map(({ body }) => body)).toEqual([])
    }))

  test("a follower answers one whose result exceeds a frame", () =>
    withFollower(async (follower) => {
      const { status, body } = await writeAndRead(follower, "written", 33)
      expect((await ask(follower, "GET", "/v1/kv/written?consistent")).status).toBe(200)
      expect({ status, results: JSON.parse(body).Results.length }).toEqual({ status: 200, results: 34 })
    }))

  test("a client node of the leader gets such an answer", () =>
    withCluster({ nodes: ["server", "client"] }, async ({ nodes: [, client] }) => {
      await ask(client!, "PUT", "/v1/kv/large", VALUE)
      const { status, body } = await writeAndRead(client!, "written", 33)
      expect(status === 200 ? JSON.parse(body).Results.length : body).toBe(34)
    }))
})
