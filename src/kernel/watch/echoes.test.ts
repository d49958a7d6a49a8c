import { expect, test } from "bun:test"
import { hiddenNamespace, VXLAN_NAME } from "../../model/kernel/dataplane.ts"
import type { NamespaceSockets } from "../namespace-sockets.ts"
import { operationEchoes } from "./echoes.ts"

test("a notification about a row beyond those of the own operations is a change by others", () => {
  const ns = hiddenNamespace("a".repeat(64))
  const index = 3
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

test.each(["fdb-replace", "fdb-del"] as const)("%s on a workload's port, as in a bridge probe, has one echo", (op) => {
  const ns = hiddenNamespace("a".repeat(64))
  const index = 100_002
  const sockets = { with: () => index } as unknown as NamespaceSockets
  const isEcho = operationEchoes([{ op, ns, name: "veth2", mac: "06:6f:76:70:72:01", dst: null }], sockets)
  const notify = () => isEcho(ns, { kind: "fdb", index, nsid: 1, isRequested: false })
  expect({ first: notify(), second: notify() }).toEqual({ first: true, second: false })
})
