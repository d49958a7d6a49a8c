import { expect, test } from "bun:test"
import { parseExpectation } from "./expectation.ts"

test.each(["udp 53", "on udp port 53", "53/udp", "on 53/udp", "on port 53/udp"])("a port: a reaches b %s", (port) => {
  expect(parseExpectation(`a reaches b ${port}`)).toMatchObject({ to: "b", port: { protocol: "udp", number: 53 } })
})
