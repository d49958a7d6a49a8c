/** Requests to a node's Consul API with the largest values. */
import { KV_VALUE_MAX_BYTES } from "../../../src/base/limits.ts"
import type { TestNode } from "../../support/cluster.ts"
import { HttpConnection } from "../../support/http-connection.ts"

export const PATIENCE_MS = 60_000
export const VALUE = "v".repeat(KV_VALUE_MAX_BYTES)

export async function ask({ machine }: TestNode, method: string, target: string, body = "") {
  const connection = new HttpConnection({ namespace: machine.netns, port: 8500 })
  return connection.request({ method, target, body }, PATIENCE_MS).finally(() => connection.close())
}
