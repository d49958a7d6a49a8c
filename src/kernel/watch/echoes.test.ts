import { expect, test } from "bun:test"
import { hiddenNamespace, VXLAN_NAME } from "../../model/kernel/dataplane.ts"
import type { NamespaceSockets } from "../namespace-sockets.ts"
import { operationEchoes } from "./echoes.ts"

test("a notification about a row beyond those of the own operations is a change by others", () => {
  const [ns, index] = [hiddenNamespace("a".repeat(64)), 3]
  const sockets = { with: () => index } as unknown as NamespaceSockets
  const row = { ns, name: VXLAN_NAME, mac: "02:42:0a:41:0a:09" }
  const isEcho = operationEchoes(
    [
      { op: "neigh-del", ...row, ip: "10.65.10.9" },
      { op: "fdb-del", ...row, dst: "192.168.1.52" },
    ],
    sockets,
  )
  const kinds = ["neigh", "neigh", "fdb", "fdb", "neigh"] as const
  expect(kinds.map((kind) => isEcho(ns, { kind, index, nsid: 1, isRequested: true }))).toEqual([
    true,
    true,
    true,
    false,
    false,
  ])
})
