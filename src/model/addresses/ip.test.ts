import { describe, expect, test } from "bun:test"
import * as fc from "fast-check"
import {
  ipBytes,
  bareIp,
  canonicalIp,
  formatIp,
  parseIp,
  parseSubnet,
  subnetsOverlap,
  formatSubnet,
  isIpv6,
  parseIpv4,
  parseIpv4Subnet,
} from "./ip.ts"
import { OvlError } from "../../base/errors.ts"

test("formatting and parsing are inverse, in both families", async () => {
  const ip = fc.oneof(
    fc.bigInt(0n, 0xffff_ffffn).map((value) => ({ family: 4 as const, value })),
    fc.bigInt(0n, (1n << 128n) - 1n).map((value) => ({ family: 6 as const, value })),
    // These IPv6 addresses have long runs of zero groups, which the formatter shortens to `::`.
    fc
      .tuple(fc.bigInt(0n, 0xffffn), fc.nat(112))
      .map(([part, by]) => ({ family: 6 as const, value: part << BigInt(by) })),
  )
  await fc.assert(fc.property(ip, (each) => Bun.deepEquals(parseIp(formatIp(each)), each)))
})

test.each([
  ["FD00:0::0006", "fd00::6"],
  ["::", "::"],
  ["::1", "::1"],
  ["1:0:0:2:0:0:0:3", "1:0:0:2::3"],
  ["1:0:0:2:0:0:3:4", "1::2:0:0:3:4"],
  ["1:0:2:3:4:5:6:7", "1:0:2:3:4:5:6:7"],
  ["::ffff:10.0.0.1", "::ffff:a00:1"],
  ["10.65.10.2", "10.65.10.2"],
  ["fd00::1%eth0", null],
  ["fd00::/64", null],
  ["010.1.1.1", null],
])("%p has one text: %p", (text, canonical) => expect(canonicalIp(text)).toBe(canonical))

test("subnets of different families never overlap", () => {
  expect(subnetsOverlap(parseSubnet("0.0.0.0/0"), parseSubnet("::/0"))).toBe(false)
  expect(subnetsOverlap(parseSubnet("fd00::/16"), parseSubnet("fd00:1::/32"))).toBe(true)
  expect(subnetsOverlap(parseSubnet("fd00::/64"), parseSubnet("fd00:0:0:1::/64"))).toBe(false)
  expect(bareIp("fd00::2/64")).toBe("fd00::2")
})

test("ipBytes returns network byte order", () => {
  expect([...ipBytes("10.65.0.2")]).toEqual([10, 65, 0, 2])
  expect(Buffer.from(ipBytes("fd00::1:2")).toString("hex")).toBe("fd000000000000000000000000010002")
  expect(() => ipBytes("10.65.0")).toThrow("no address")
})

/** The result or error of an attempt, as text. */
function outcome(attempt: () => unknown): string {
  try {
    return JSON.stringify(attempt())
  } catch (error) {
    if (!(error instanceof OvlError)) throw error
    return `${error.kind} ${error.code}: ${error.message} | ${error.hint}`
  }
}

describe("IPv4", () => {
  test.each(["", "1.2.3", "1.2.3.4.5", "256.1.1.1", "01.2.3.4", "1.2.3.4 ", "1.2.3.-4", "a.b.c.d", "1.2.3.0x4", "10"])(
    "%p is not an address",
    (text) => expect(parseIpv4(text)).toBeNull(),
  )
})

describe("isIpv6", () => {
  test.each(["::", "::1", "fe80::1", "2001:db8:0:0:0:0:0:1", "::ffff:10.0.0.1", "1:2:3:4:5:6:7::"])("%p", (text) => {
    expect(isIpv6(text)).toBe(true)
  })
  test.each(["", ":", "1::2::3", "12345::", "1:2:3:4:5:6:7:8:9", "1:2:3:4:5:6:7", "10.0.0.1", "::10.0.0.256", ":::"])(
    "not %p",
    (text) => expect(isIpv6(text)).toBe(false),
  )
})

describe("IPv4 subnets", () => {
  test("are parsed strictly, with the reason of a refusal", () => {
    const read = (text: string) => outcome(() => formatSubnet(parseIpv4Subnet(text)))
    expect(
      ["10.65.10.0/24", "10.65.10.5/24", "10.65.10.0", "10.65.10.0/33", "10.65.10.0/024", "red/24", "fd00::/64"].map(
        read,
      ),
    ).toEqual([
      '"10.65.10.0/24"',
      "usage subnet_invalid: subnet 10.65.10.5/24: host bits are set | did you mean 10.65.10.0/24?",
      "usage subnet_invalid: subnet 10.65.10.0: the prefix length must be a number from 0 to 32 | write it as 10.65.10.0/24",
      "usage subnet_invalid: subnet 10.65.10.0/33: the prefix length must be a number from 0 to 32 | write it as 10.65.10.0/24",
      "usage subnet_invalid: subnet 10.65.10.0/024: the prefix length must be a number from 0 to 32 | write it as 10.65.10.0/24",
      "usage subnet_invalid: subnet red/24: not an IPv4 subnet | write it as 10.65.10.0/24",
      "usage subnet_invalid: subnet fd00::/64: not an IPv4 subnet | write it as 10.65.10.0/24",
    ])
  })
})
