import { expect, test } from "bun:test"
import { parsePortMapping } from "../../model/ports/port-mapping.ts"
import { PORTS_CHAIN, portChains } from "./port-chains.ts"
import { toIptables } from "./rule.ts"

const rangeOf = (n: number) => `${10_000 + 7 * n}-${10_002 + 7 * n}`
const ports = Array.from({ length: 1_000 }, (_, n) => ({
  ...parsePortMapping(`${rangeOf(n)}:${rangeOf(n)}/${n % 3 === 0 ? "udp" : "tcp"}`),
  to: `172.18.${n >> 8}.${n & 255}`,
}))
const chains = new Map([...portChains(ports)].map(([name, rules]) => [name, rules.map(toIptables)]))

/** The address that a packet is translated to, and the number of rules that it passes. */
function follow(protocol: string, port: number, chain = PORTS_CHAIN): { to: string | null; rules: number } {
  let rules = 0
  for (const line of chains.get(chain)!) {
    rules++
    const [, name, first, last, target = "", to] = /-p (\w+).*port (\d+):(\d+).* -j (\S+)(?: \S+ ([\d.]+))?/.exec(line)!
    if (name !== protocol || port < Number(first) || port > Number(last)) continue
    const below = to ? { to, rules: 0 } : follow(protocol, port, target)
    rules += below.rules
    if (below.to) return { to: below.to, rules }
  }
  return { to: null, rules }
}

test("each of 1,000 ports is found within 32 rules, and no other port", () => {
  const found = ports.map(({ protocol, hostPort }) => follow(protocol, hostPort + 2))
  expect(found.map(({ to }) => to)).toEqual(ports.map(({ to }) => to))
  expect(Math.max(...found.map(({ rules }) => rules))).toBeLessThanOrEqual(32)
  expect([follow("tcp", 10_000).to, follow("udp", 10_003).to]).toEqual([null, null])
})
