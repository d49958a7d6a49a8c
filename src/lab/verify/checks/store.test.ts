import { expect, test } from "bun:test"
import { NOT_ROOT, testUnless } from "../../../../test/support/needs.ts"
import type { StatusView } from "../../../model/nodes/node.ts"
import { REPLY_TIMEOUT_MS } from "../../limits.ts"
import { httpGet, settledStatus } from "./store.ts"
import { simulateLatency } from "../../../../test/support/wait.ts"

/** Returns the problem code on which `settledStatus` ends, for a node that reports `codes` one after the other. */
async function judged(isCut: boolean, ...codes: string[]): Promise<string | undefined> {
  const next = () => ({ problems: [{ code: codes.shift(), level: "error" }] }) as StatusView
  const host = { status: next(), client: { status: async () => next() } }
  return (await settledStatus(host, isCut, Number.POSITIVE_INFINITY)).problems[0]?.code
}

test("a client that changes its server after a partition is asked again; a lasting problem is not", async () => {
  expect(await judged(true, "no_leader", "voter_lost", "later")).toBe("voter_lost")
  expect(await judged(false, "voter_lost", "disk_full", "later")).toBe("disk_full")
})

testUnless(NOT_ROOT)("a read of the store may take longer than a packet", async () => {
  const fetch = () => simulateLatency(REPLY_TIMEOUT_MS + 100).then(() => new Response("[]"))
  await using server = Bun.serve({ hostname: "127.0.0.1", port: 0, fetch })
  expect(await httpGet("/proc/self/ns/net", server.port!, "/v1/kv/key")).toEqual({ status: 200, body: "[]" })
})
