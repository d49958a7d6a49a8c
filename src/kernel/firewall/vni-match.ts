/**
 * Matches VXLAN packets of certain VNIs with `-m bpf`. iptables has no match for VNIs, and `-m u32` is missing on RHEL. The
 * classic BPF program (socket(7)) gets the packet from its IP header on.
 */
import type { Family } from "../../model/addresses/ip.ts"
import type { Match } from "./rule.ts"

/** struct xt_bpf_info holds 64 instructions: the prologue, two for each range, and two results. */
const RANGES_PER_PROGRAM_MAX = 29
const LOAD_HEADER_LENGTH = "177 0 0 0" // x = length of the IPv4 header
const LOAD_IPV6_LENGTH = "1 0 0 40" // x = 40
const LOAD_VNI_WORD = "64 0 0 12" // a = 32 bits at x + 12: 8 bytes of UDP header, 4 of VXLAN flags
const SHIFT_TO_VNI = "116 0 0 8" // a >>= 8
const REJECT = "6 0 0 0"
const ACCEPT = "6 0 0 65535"

type Range = [first: number, last: number]

export const VNI_MATCH = "-m bpf"

/** The conditions of rules that together match these VNIs. */
export function vniMatches(vnis: readonly number[], family: Family): Match[] {
  const ranges = rangesOf(vnis)
  const matches: Match[] = []
  for (let from = 0; from < ranges.length; from += RANGES_PER_PROGRAM_MAX) {
    const part = ranges.slice(from, from + RANGES_PER_PROGRAM_MAX)
    const list = `{ ${part.map((range) => range.join("-")).join(", ")} }`
    matches.push({ text: ["vxlan vni", list], iptables: [VNI_MATCH, `--bytecode "${program(part, family)}"`] })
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
