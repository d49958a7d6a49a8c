import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import type { Shortage } from "../../kernel/kernel.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { LocalDrops } from "./local-drops.ts"

const NETWORK = "/run/netns/network"

test.each<[string, Shortage["code"] | null, string | null, boolean]>([
  ["nothing is short", null, null, false],
  ["the neighbour table is full", "neighbours_full", null, true],
  ["its own table of connections is full", null, NETWORK, true],
  ["only the host's table of connections is full", "conntrack_full", HOST_NAMESPACE, false],
])("a probe from a network's namespace, while %s", (_, code, fullIn, isLocalDrop) => {
  const diagnostics = {
    shortages: () => (code ? [{ code, text: code, hint: "" }] : []),
    sysctl: (ns: string, key: string) => (key.endsWith("max") || ns === fullIn ? "1000" : "5"),
  }
  expect(new LocalDrops({ clock: new ManualClock(), kernel: { diagnostics } }).reason(NETWORK) !== null).toBe(
    isLocalDrop,
  )
})
