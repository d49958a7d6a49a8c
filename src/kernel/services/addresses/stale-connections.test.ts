import { expect, test } from "bun:test"
import type { VirtualAddress } from "../../../model/services/tables.ts"
import { addressHex, type TrackedConnection } from "../../firewall/conntrack.ts"
import { staleServiceConnections } from "./stale-connections.ts"

const VIP = "fd00::100"
const ADDRESS: VirtualAddress = {
  vip: VIP,
  mac: "",
  ports: (["tcp", "udp"] as const).map((protocol) => ({ port: 80, target: 8080, protocol })),
  members: [
    { ip: "fd00::1", health: "passing" },
    { ip: "fd00::2", health: "draining" },
    { ip: "fd00::3", health: "critical" },
  ],
}

function flow(to: string, port: number, member: string, target: number): TrackedConnection {
  const client = addressHex("fd00::9")
  const original = { originalSource: client, originalAddress: addressHex(to), originalPort: port }
  return { protocol: "udp", ...original, replyAddress: addressHex(member), replyPort: target, replyDestination: client }
}

test.each([
  ["a passing member", flow(VIP, 80, "fd00::1", 8080), [false, false, false]],
  ["a draining member", flow(VIP, 80, "fd00::2", 8080), [false, false, false]],
  ["a critical member", flow(VIP, 80, "fd00::3", 8080), [false, true, true]],
  ["a former target", flow(VIP, 80, "fd00::1", 8000), [false, true, true]],
  ["a former member", flow(VIP, 80, "fd00::4", 8080), [true, true, true]],
  ["a former port", flow(VIP, 81, "fd00::1", 8080), [true, true, true]],
  ["a former address", flow("fd00::101", 80, "fd00::1", 8080), [true, true, true]],
  ["the address, from before the service", flow(VIP, 80, VIP, 80), [true, true, true]],
  [
    "a client, from the address's former owner",
    { ...flow("fd00::9", 1, "fd00::9", 1), originalSource: addressHex(VIP) },
    [true, true, true],
  ],
  ["a member's own address", flow("fd00::3", 8080, "fd00::3", 8080), [false, false, false]],
])("open TCP, unanswered TCP and UDP to %s", (_, udp, stale) => {
  const isStale = staleServiceConnections(() => new Map([[VIP, ADDRESS]]))
  const tcp = (isAnswered: boolean) => ({ ...udp, protocol: "tcp" as const, isAnswered })
  expect([tcp(true), tcp(false), { ...udp, isAnswered: true }].map(isStale)).toEqual(stale)
})

test("a member that is added while the connections are listed keeps its own", () => {
  const addresses = new Map([[VIP, ADDRESS]])
  const isStale = staleServiceConnections(() => addresses)
  const toNew = flow(VIP, 80, "fd00::4", 8080)
  expect(isStale(toNew)).toBe(true)
  addresses.set(VIP, { ...ADDRESS, members: [{ ip: "fd00::4", health: "passing" }] })
  expect(isStale(toNew)).toBe(false)
})
