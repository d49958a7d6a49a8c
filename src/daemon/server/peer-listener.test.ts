import { expect, test } from "bun:test"
import type { LocalCluster } from "../../cluster/local-cluster.ts"
import { isMember } from "./peer-listener.ts"

test("a server without a store does not tell clients that they are not members", () => {
  expect([isMember({ cluster: null }, "a", "server"), isMember({ cluster: null }, "a", "client")]).toEqual([
    true,
    "unknown",
  ])
  const cluster = { mayConnect: (id: string) => id === "a" } as unknown as LocalCluster
  expect([isMember({ cluster }, "a", "client"), isMember({ cluster }, "b", "server")]).toEqual([true, false])
})
