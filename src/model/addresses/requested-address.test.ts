import { expect, test } from "bun:test"
import { isRequestedAddress, withoutPrefix } from "./ip.ts"

const SUBNETS = [{ subnet: "10.70.0.0/24" }, { subnet: "fd00:70::/64" }]

test("an address may have the prefix length of its subnet", () => {
  for (const [text, address] of [
    ["10.70.0.9", "10.70.0.9"],
    ["10.70.0.9/24", "10.70.0.9"],
    ["fd00:70::9/64", "fd00:70::9"],
    ["10.71.0.9/24", "10.71.0.9"],
    ["10.70.0.9/", "10.70.0.9/"],
    ["10.70.0/24", "10.70.0/24"],
  ] as const)
    expect(withoutPrefix(text, SUBNETS)).toBe(address)
  expect(() => withoutPrefix("10.70.0.9/16", SUBNETS)).toThrow(
    "address 10.70.0.9/16: the network's subnet is 10.70.0.0/24",
  )
})

test("isRequestedAddress", () => {
  for (const text of ["10.70.0.9", "10.70.0.9/24", "fd00::9/128"]) expect(isRequestedAddress(text), text).toBe(true)
  for (const text of ["", "/24", "10.70.0.9/", "10.70.0.9/33", "fd00::9/129", "a/24", "10.70.0.9/24/1"])
    expect(isRequestedAddress(text), text).toBe(false)
})
