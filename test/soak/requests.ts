/** Requests to a node's API over its socket. */
import { strict as assert } from "node:assert"
import type { TestNode } from "../support/cluster.ts"

export const TIMEOUT_MS = 120_000

export function send(node: TestNode, target: string, init: RequestInit): Promise<Response> {
  const unix = node.machine.file("/run/ovl/ovl.sock")
  return fetch(`http://localhost${target}`, { ...init, unix, keepalive: false })
}

/** The body of the response. Throws if it is an error. */
export async function call(node: TestNode, method: string, target: string, body?: unknown): Promise<string> {
  const headers = { "content-type": "application/json" }
  const signal = AbortSignal.timeout(TIMEOUT_MS)
  const response = await send(node, target, { method, headers, body: JSON.stringify(body), signal })
  const text = await response.text()
  assert(response.ok, `${node.name}: ${method} ${target}: ${response.status} ${text}`)
  return text
}
