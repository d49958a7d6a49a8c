import { expect, test } from "bun:test"
import { OvlError } from "../../base/errors.ts"
import { parseSubnet } from "./ip.ts"
import {
  validateSubnets,
  checkIpRange,
  checkSubnet,
  chooseGateway,
  assignGateways,
  subnetRequest,
  withDefaultSubnet,
} from "./network-subnets.ts"

const subnet = parseSubnet("10.65.10.0/24")

function outcome(attempt: () => unknown): string {
  try {
    return `ok ${attempt()}`
  } catch (error) {
    if (!(error instanceof OvlError)) throw error
    return `${error.kind} ${error.code}: ${error.message}`
  }
}

test("gateways", () => {
  const gateway = (asked?: string) => outcome(() => chooseGateway(subnet, asked))
  expect([undefined, "10.65.10.254", "10.65.11.1", "10.65.10.0", "10.65.10.255", "x"].map(gateway)).toEqual([
    "ok 10.65.10.1",
    "ok 10.65.10.254",
    "invalid gateway_invalid: gateway 10.65.11.1: outside the subnet 10.65.10.0/24",
    "invalid gateway_invalid: gateway 10.65.10.0: it is the network address",
    "invalid gateway_invalid: gateway 10.65.10.255: it is the broadcast address",
    "usage gateway_invalid: gateway x: not an IPv4 address",
  ])
})

test("address ranges", () => {
  const range = (asked: string) =>
    outcome(() => checkIpRange([{ subnet: "10.65.10.0/24", gateway: "10.65.10.1" }], asked))
  expect(
    ["10.65.10.128/25", "10.65.0.0/16", "10.66.0.0/24", "10.65.10.1/32", "10.65.10.0/32", "10.65.10.9/25"].map(range),
  ).toEqual([
    "ok 10.65.10.128/25",
    "invalid ip_range_invalid: ip range 10.65.0.0/16: outside the subnet 10.65.10.0/24",
    "invalid ip_range_invalid: ip range 10.66.0.0/24: outside the subnet 10.65.10.0/24",
    "invalid ip_range_invalid: ip range 10.65.10.1/32: has no address for an endpoint",
    "invalid ip_range_invalid: ip range 10.65.10.0/32: has no address for an endpoint",
    "usage ip_range_invalid: subnet 10.65.10.9/25: host bits are set",
  ])
})

test("invalid subnets", () => {
  const check = (text: string) => outcome(() => checkSubnet(parseSubnet(text)))
  expect(["10.0.0.0/30", "10.0.0.0/32", "0.0.0.0/0", "127.1.0.0/16", "224.0.0.0/24"].map(check)).toEqual([
    "ok undefined",
    "usage subnet_invalid: subnet 10.0.0.0/32: too small for two endpoints",
    "usage subnet_invalid: subnet 0.0.0.0/0: overlaps 0.0.0.0/8, which has no host addresses",
    "usage subnet_invalid: subnet 127.1.0.0/16: overlaps 127.0.0.0/8, which has no host addresses",
    "usage subnet_invalid: subnet 224.0.0.0/24: overlaps 224.0.0.0/3, which has no host addresses",
  ])
})

test("subnets of both families: IPv4 first, a range applies to its family", () => {
  const both = (subnets: string[], ipRange?: string) =>
    outcome(() => JSON.stringify(validateSubnets({ subnets: subnets.map((text) => ({ subnet: text })), ipRange })))
  expect(both(["FD00:0:0:1::/64", "10.1.0.0/24"], "fd00:0:0:1:8000::/65")).toBe(
    'ok {"subnets":[{"subnet":"10.1.0.0/24","gateway":"10.1.0.1"},{"subnet":"fd00:0:0:1::/64","gateway":"fd00:0:0:1::1"}],"ipRange":"fd00:0:0:1:8000::/65"}',
  )
  expect(both(["fd00::/64"], "10.1.0.0/25")).toBe(
    "invalid ip_range_invalid: ip range 10.1.0.0/25: outside the subnet fd00::/64",
  )
  expect(["fd00::/128", "ff02::/64", "fe80::/64", "::/0", "fd00::1/64"].map((text) => both([text]))).toEqual([
    "usage subnet_invalid: subnet fd00::/128: too small for two endpoints",
    "usage subnet_invalid: subnet ff02::/64: overlaps ff00::/8, which has no host addresses",
    "usage subnet_invalid: subnet fe80::/64: overlaps fe80::/10, which has no host addresses",
    "usage subnet_invalid: subnet ::/0: overlaps ::/8, which has no host addresses",
    "usage subnet_invalid: subnet fd00::1/64: host bits are set",
  ])
})

test("at most eight subnets, which must not overlap, in the given order", () => {
  const asked = (subnets: string[], ipRange?: string) =>
    outcome(() => {
      const found = validateSubnets({ subnets: subnets.map((text) => ({ subnet: text })), ipRange })
      return `${found?.subnets.map((each) => `${each.subnet} by ${each.gateway}`).join(", ")} range ${found?.ipRange}`
    })
  expect(asked(["10.2.0.0/24", "fd01::/64", "10.1.0.0/24", "fd00::/64"], "10.1.0.128/25")).toBe(
    "ok 10.2.0.0/24 by 10.2.0.1, 10.1.0.0/24 by 10.1.0.1, fd01::/64 by fd01::1, fd00::/64 by fd00::1 range 10.1.0.128/25",
  )
  const eight = ["10.1.0.0/24", "10.2.0.0/24", "10.3.0.0/24", "10.4.0.0/24", "10.5.0.0/24", "10.6.0.0/24", "fd00::/64"]
  expect(asked([...eight, "fd01::/64"])).toStartWith("ok 10.1.0.0/24")
  expect(
    [
      asked([...eight, "fd01::/64", "fd02::/64"]),
      asked(["10.1.0.0/24", "10.2.0.0/24", "10.1.0.0/24"]),
      asked(["10.1.0.128/25", "10.1.0.0/16"]),
      asked(["fd00:1::/64", "10.1.0.0/24", "fd00::/16"]),
      asked(["10.1.0.0/24", "10.2.0.0/24"], "10.3.0.0/25"),
      asked(["10.1.0.0/24", "10.2.0.0/24"], "10.2.0.1/32"),
    ].join("\n"),
  ).toBe(
    [
      "usage subnets_too_many: 9 subnets: a network can have at most 8",
      "conflict subnet_overlap: subnet 10.1.0.0/24: overlaps 10.1.0.0/24 of the same network",
      "conflict subnet_overlap: subnet 10.1.0.0/16: overlaps 10.1.0.128/25 of the same network",
      "conflict subnet_overlap: subnet fd00::/16: overlaps fd00:1::/64 of the same network",
      "invalid ip_range_invalid: ip range 10.3.0.0/25: outside the subnets 10.1.0.0/24, 10.2.0.0/24",
      "invalid ip_range_invalid: ip range 10.2.0.1/32: has no address for an endpoint",
    ].join("\n"),
  )
})

test("a gateway belongs to the subnet that contains it, or to the only one of its family", () => {
  const of = (subnets: string[], ...gateways: string[]) =>
    outcome(() =>
      assignGateways(subnets, gateways)
        .map((each) => `${each.subnet} by ${each.gateway ?? "the first"}`)
        .join(", "),
    )
  const TWO = ["10.1.0.0/24", "10.2.0.0/24"]
  expect(
    [
      of([]),
      of(TWO, "10.2.0.9"),
      of([...TWO, "fd00::/64"], "fd00::9", "10.1.0.9"),
      of(["10.1.0.0/24", "fd00::/64"], "10.9.0.9"),
      of([], "10.1.0.1"),
      of(TWO, "10.3.0.1"),
      of(TWO, "x"),
      of(TWO, "10.2.0.8", "10.2.0.9"),
    ].join("\n"),
  ).toBe(
    [
      "ok ",
      "ok 10.1.0.0/24 by the first, 10.2.0.0/24 by 10.2.0.9",
      "ok 10.1.0.0/24 by 10.1.0.9, 10.2.0.0/24 by the first, fd00::/64 by fd00::9",
      "ok 10.1.0.0/24 by 10.9.0.9, fd00::/64 by the first",
      "usage gateway_without_subnet: gateway 10.1.0.1: requires a --subnet",
      "usage gateway_without_subnet: gateway 10.3.0.1: outside the subnets 10.1.0.0/24, 10.2.0.0/24",
      "usage gateway_without_subnet: gateway x: outside the subnets 10.1.0.0/24, 10.2.0.0/24",
      "usage gateway_without_subnet: gateway 10.2.0.9: subnet 10.2.0.0/24 already has the gateway 10.2.0.8",
    ].join("\n"),
  )
})

test("a network has a gateway in all subnets or in none", () => {
  const of = (subnets: string[], gateways: string[] = [], ipRange?: string) =>
    outcome(() => {
      const request = { ...subnetRequest(subnets, gateways), ipRange }
      const found = validateSubnets(request) ?? withDefaultSubnet(request, "10.0.1.0/24")
      return found.subnets.map((each) => `${each.subnet} by ${each.gateway}`).join(", ")
    })
  expect([
    of(["none"]),
    of(["none"], ["none"]),
    of([], ["none"]),
    of(["10.1.0.0/24", "fd00::/64"], ["none"], "10.1.0.1/32"),
    of(["10.1.0.0/31", "fd00::/64"]),
    of(["10.1.0.0/30"]),
    of(["none", "10.1.0.0/24"]),
    of(["none"], ["10.1.0.1"]),
    of(["none"], [], "10.1.0.0/25"),
    of(["10.1.0.0/31"], ["10.1.0.1"]),
    of(["10.1.0.0/24", "fd00::/64"], ["none", "fd00::1"]),
  ]).toEqual([
    "ok ",
    "ok ",
    "ok 10.0.1.0/24 by null",
    "ok 10.1.0.0/24 by null, fd00::/64 by null",
    "ok 10.1.0.0/31 by null, fd00::/64 by null",
    "ok 10.1.0.0/30 by 10.1.0.1",
    "usage subnet_invalid: subnet none: cannot be combined with another subnet",
    "invalid gateway_invalid: gateway 10.1.0.1: the subnet is none",
    "usage ip_range_invalid: ip range 10.1.0.0/25: requires a subnet",
    "invalid gateway_invalid: gateway 10.1.0.1: both addresses of 10.1.0.0/31 are for endpoints",
    "invalid gateway_invalid: gateway fd00::1: cannot be combined with the gateway none",
  ])
})
