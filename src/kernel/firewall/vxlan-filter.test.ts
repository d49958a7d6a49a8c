import { expect, test } from "bun:test"
import { vniMatches as matchesOf } from "./vxlan-filter.ts"

const vniMatches = (vnis: number[], family: 4 | 6) => matchesOf(vnis, family).map(({ iptables }) => iptables!.join(" "))

/** Runs the classic BPF program of a match on an IPv4 packet with this VNI. */
function accepts(match: string, vni: number): boolean {
  const [, ...code] = /"(.+)"/.exec(match)![1]!.split(",")
  const packet = Buffer.alloc(60)
  packet[0] = 0x46 // a header of 24 bytes
  packet.writeUIntBE(vni, 24 + 12, 3)
  let a = 0
  let x = 0
  for (let at = 0; at < code.length; at++) {
    const [op, jt = 0, jf = 0, k = 0] = code[at]!.split(" ").map(Number)
    if (op === 177) x = 4 * (packet[k]! & 15)
    else if (op === 64) a = packet.readUInt32BE(x + k)
    else if (op === 116) a >>>= k
    else if (op === 37) at += a > k ? jt : jf
    else if (op === 53) at += a >= k ? jt : jf
    else if (op === 6) return k !== 0
    else throw new Error(`instruction ${op}`)
  }
  throw new Error("no result")
}

test.each([
  ["one", [256]],
  ["a range and single ones", [300, 256, 257, 258, 0xffffff, 1]],
  ["hundreds without neighbours", Array.from({ length: 300 }, (_, i) => 1000 + 2 * i)],
])("exactly these VNIs match: %s", (_, vnis) => {
  const matches = vniMatches(vnis, 4)
  for (const match of matches) expect(Number(/"(\d+),/.exec(match)![1])).toBeLessThanOrEqual(64)
  for (const vni of new Set([0, 1, 4096, 0xffffff, ...vnis.flatMap((each) => [each - 1, each, each + 1])])) {
    if (vni < 0 || vni > 0xffffff) continue
    expect(`${vni} ${matches.some((match) => accepts(match, vni))}`).toBe(`${vni} ${vnis.includes(vni)}`)
  }
})

test("consecutive VNIs form one range, and an empty list yields no rule", () => {
  expect(
    vniMatches(
      Array.from({ length: 500 }, (_, i) => 256 + i),
      6,
    ),
  ).toEqual(['-m bpf --bytecode "7,1 0 0 40,64 0 0 12,116 0 0 8,37 1 0 755,53 1 0 256,6 0 0 0,6 0 0 65535"'])
  expect(vniMatches([], 4)).toEqual([])
})
