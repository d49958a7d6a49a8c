import { expect, test } from "bun:test"
import { publicOnLink } from "./on-link.ts"

test("public subnets of addresses and of direct routes are on-link, but not a VPN's routes to the internet", () => {
  const addresses = ["192.168.1.2/24", "203.0.113.9/28", "2001:db8:1::2/128", "fe80::1/64", "::1/128"]
  const direct = ["2001:db8:1::/64", "default", "128.0.0.0/1", "2000::/3"].map((dst) => ({ dst, via: null }))
  const routes = [...direct, { dst: "198.51.100.0/24", via: "192.168.1.1" }]
  expect(
    publicOnLink({
      addresses: addresses.map((address) => ({ device: "eth0", address })),
      routes: routes.map((route) => ({ ...route, device: "eth0" })),
    }),
  ).toEqual(["2001:db8:1::/64", "2001:db8:1::2/128", "203.0.113.0/28"])
})
