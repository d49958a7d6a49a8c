import { expect, test } from "bun:test"
import { checkHttps } from "./options.ts"

test.each([
  ["127.0.0.1:8500", "0.0.0.0:8500"],
  ["0.0.0.0:8500", "192.168.1.51:8500"],
  ["localhost:8500", "127.0.0.1:8500"],
  ["127.0.0.1:8500", "[::]:8500"],
  ["[::1]:8500", "[0:0::1]:8500"],
])("--http %s and --https %s are refused", (http, https) => {
  expect(() => checkHttps({}, { http, https })).toThrow("overlaps")
})

test.each([
  ["127.0.0.1:8500", "0.0.0.0:8501"],
  ["127.0.0.1:8500", "192.168.1.51:8500"],
  ["[::1]:8500", "0.0.0.0:8500"],
  ["off", "0.0.0.0:8500"],
  ["0.0.0.0:8500", "off"],
])("--http %s and --https %s are accepted", (http, https) => {
  expect(() => checkHttps({}, { http, https })).not.toThrow()
})
