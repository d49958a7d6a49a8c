import { expect, test } from "bun:test"
import { isListed } from "./listed-host.ts"

test.each([
  ["host-2", "host-2", true],
  ["HOST-2.example.org:9300", "host-2", true],
  ["host-20", "host-2", false],
  ["[fd00:0::2]:8300", "fd00::2", true],
  ["fd00::2", "fd00::2", true],
  ["10.0.0.2", "10", false],
])("%s names the host %s: %p", (server, own, expected) => {
  expect(isListed(["other", server], [undefined, own])).toBe(expected)
})
