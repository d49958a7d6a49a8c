import { expect, test } from "bun:test"
import { daddr, dport, iif, IS_BRIDGED, network, not, saddr } from "./matches.ts"
import { ACCEPT, dnat, DROP, rule, toIptables, toNetlink, toText } from "./rule.ts"

test("one rule has the forms of nft and iptables", () => {
  const one = rule(
    [not(iif({ prefix: "veth" })), daddr("fd00::/64"), not(dport("tcp", 80, 89))],
    dnat("fd00::2", 8080),
    "web",
  )
  expect(toText(one)).toBe("iifname != veth* ip6 daddr fd00::/64 tcp dport != 80-89 dnat to [fd00::2]:8080")
  expect(toIptables(one)).toBe(
    '! -i veth+ -d fd00::/64 -p tcp -m tcp ! --dport 80:89 -m comment --comment "ovl: web" -j DNAT --to-destination [fd00::2]:8080',
  )
})

test("the protocol is tested once, and only where the table sees several", () => {
  const both = rule([saddr("10.0.0.1"), daddr("10.0.0.2")], ACCEPT)
  const own = toNetlink(both, "ip")
  for (const family of ["inet", "bridge"] as const)
    expect(toNetlink(both, family)).toEqual([...toNetlink(rule([network(4)], ACCEPT), family).slice(0, 2), ...own])
  expect(() => toNetlink(both, "ip6")).toThrow("sees no packets")
})

test("a part without a form for the back end is refused, never left out", () => {
  expect(() => toIptables(rule([network(4)], DROP))).toThrow("no iptables form")
  expect(() => toNetlink(rule([{ text: ["a", "b"] }], DROP), "inet")).toThrow("no nf_tables form")
  expect(() => toNetlink(rule([], { text: "c" }), "inet")).toThrow("no nf_tables form")
  expect(() => toNetlink(rule([not(IS_BRIDGED)], DROP), "inet")).toThrow("cannot be negated")
  expect(() => toNetlink(rule([not(network(4))], DROP), "inet")).toThrow("cannot be negated")
})
