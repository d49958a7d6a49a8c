/**
 * The filter "VXLAN only from members" as a tree of chains. One rule a member would cost every packet of a large
 * cluster hundreds of comparisons; divided by prefix, a packet passes a few dozen at most.
 */
import { formatIpv4, networkOf, parseIpv4 } from "../../model/addresses/ipv4.ts"
import type { Family } from "../../model/addresses/ip.ts"
import { inVniRanges, saddr } from "./matches.ts"
import { DROP, goto, type Match, RETURN, type FirewallRule, rule } from "./rule.ts"

/** Members in one chain of the VXLAN filter; more are divided by prefix. */
const VXLAN_FILTER_LEAF_MAX = 16

const ROOT = "OVL-VXLAN"
/** Each level divides by three more bits: at most eight branches. */
const LEVEL_BITS = 3

/** The chains, by name; OVL-VXLAN is where they begin. A member returns, everything else is dropped. */
export function memberChains(members: readonly string[], family: Family): Map<string, FirewallRule[]> {
  const chains = new Map<string, FirewallRule[]>()
  if (family === 6) {
    chains.set(ROOT, leaf([...members].sort().map((member) => `${member}/128`)))
    return chains
  }
  const addresses = members.map(parseIpv4).filter((address) => address !== null)
  divide(
    ROOT,
    [...new Set(addresses)].sort((a, b) => a - b),
    chains,
  )
  return chains
}

function leaf(sources: string[]): FirewallRule[] {
  return [...sources.map((source) => rule([saddr(source)], RETURN)), rule([], DROP)]
}

/** `addresses` are sorted and different. A `goto`, unlike a jump, makes RETURN leave the tree. */
function divide(name: string, addresses: number[], chains: Map<string, FirewallRule[]>): void {
  if (addresses.length <= VXLAN_FILTER_LEAF_MAX) {
    chains.set(name, leaf(addresses.map((address) => `${formatIpv4(address)}/32`)))
    return
  }
  const prefix = Math.min(32, commonPrefix(addresses[0]!, addresses.at(-1)!) + LEVEL_BITS)
  const groups = Map.groupBy(addresses, (address) => networkOf(address, prefix))
  const rules: FirewallRule[] = []
  chains.set(name, rules)
  for (const [network, group] of groups) {
    const child = `${ROOT}-${chains.size}`
    rules.push(rule([saddr(`${formatIpv4(network)}/${prefix}`)], goto(child)))
    divide(child, group, chains)
  }
  rules.push(rule([], DROP))
}

function commonPrefix(a: number, b: number): number {
  return Math.clz32((a ^ b) >>> 0)
}

// Matches VXLAN packets of certain VNIs with `-m bpf`. iptables has no match for VNIs, and `-m u32` is missing on RHEL. The
// classic BPF program (socket(7)) gets the packet from its IP header on.

/** struct xt_bpf_info holds 64 instructions: the prologue, two for each range, and two results. */
const RANGES_PER_PROGRAM_MAX = 29
const LOAD_HEADER_LENGTH = "177 0 0 0" // x = length of the IPv4 header
const LOAD_IPV6_LENGTH = "1 0 0 40" // x = 40
const LOAD_VNI_WORD = "64 0 0 12" // a = 32 bits at x + 12: 8 bytes of UDP header, 4 of VXLAN flags
const SHIFT_TO_VNI = "116 0 0 8" // a >>= 8
const REJECT = "6 0 0 0"
const ACCEPT = "6 0 0 65535"

type Range = [first: number, last: number]

/** The conditions of rules that together match these VNIs. */
export function vniMatches(vnis: readonly number[], family: Family): Match[] {
  const ranges = rangesOf(vnis)
  const matches: Match[] = []
  for (let from = 0; from < ranges.length; from += RANGES_PER_PROGRAM_MAX) {
    const part = ranges.slice(from, from + RANGES_PER_PROGRAM_MAX)
    const list = `{ ${part.map((range) => range.join("-")).join(", ")} }`
    const bytecode = `--bytecode "${program(part, family)}"`
    matches.push({ text: ["vxlan vni", list], iptables: ["-m bpf", bytecode], netlink: () => inVniRanges(part) })
  }
  return matches
}

function rangesOf(vnis: readonly number[]): Range[] {
  const ranges: Range[] = []
  for (const vni of [...new Set(vnis)].sort((a, b) => a - b)) {
    const last = ranges.at(-1)
    if (last !== undefined && last[1] === vni - 1) last[1] = vni
    else ranges.push([vni, vni])
  }
  return ranges
}

/** Ranges are ascending: a VNI that is not above one range's end either lies in it or in none. */
function program(ranges: readonly Range[], family: Family): string {
  const tests = ranges.flatMap(([first, last], index) => {
    const toReject = 2 * (ranges.length - index) - 2
    // Above the end: next range. From the start on: accept. Otherwise: reject.
    return [`37 1 0 ${last}`, `53 ${toReject + 1} ${toReject} ${first}`]
  })
  const header = family === 4 ? LOAD_HEADER_LENGTH : LOAD_IPV6_LENGTH
  const code = [header, LOAD_VNI_WORD, SHIFT_TO_VNI, ...tests, REJECT, ACCEPT]
  return `${code.length},${code.join(",")}`
}
