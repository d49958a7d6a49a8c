import { expect, test } from "bun:test"
import { asOvlError } from "../../base/errors.ts"
import { parseSelector } from "../services/selector.ts"
import { selectorOfName } from "./dns-selector.ts"
import { ruleSettings } from "./settings.ts"

function refusalOf(from: string, to: string): string {
  try {
    return `accepted as ${ruleSettings({ from, to }).to}`
  } catch (thrown) {
    const { message, hint } = asOvlError(thrown)
    return `${message}; ${hint}`
  }
}

test.each([
  ["DNS:API.Example.COM.", "dns:api.example.com"],
  ["dns:*.Example.com.", "dns:*.example.com"],
  ["dns:Bücher.example", "dns:xn--bcher-kva.example"],
  ["dns:*.bücher.example.", "dns:*.xn--bcher-kva.example"],
  ["dns:_ldap._tcp.example.com", "dns:_ldap._tcp.example.com"],
  ["dns:nas", "dns:nas"],
  ["label:url=https://example.com:443", "label:url=https://example.com:443"],
])("%s is stored as %s", (to, stored) => {
  expect(ruleSettings({ from: "app", to }).to).toBe(stored)
})

test.each([
  ["dns:", "the name is missing"],
  ["dns:*", "net:outside"],
  ["dns:api.*.com", "only the whole first label"],
  ["dns:*example.com", "only the whole first label"],
  ["dns:.example.com", "empty label"],
  ["dns:a.example,b.example", "one name"],
  ["dns:a b.example", "only letters"],
  [`dns:${"a".repeat(64)}.example`, "longer than 63"],
  [`dns:${"a.".repeat(127)}example`, "longer than 253"],
  ["dns:203.0.113.7", "write 203.0.113.7 without dns:"],
  ["dns:2001:db8::/32", "write 2001:db8::/32 without dns:"],
  ["dns:api.example.com:8443", "write --to dns:api.example.com --port 8443"],
  ["dns:https://api.example.com/v1", "write --to dns:api.example.com --port 443"],
  ["dns://api.example.com", "write --to dns:api.example.com"],
  ["https://api.example.com", "write --to dns:api.example.com --port 443"],
  ["203.0.113.7:22", "write --to 203.0.113.7 --port 22"],
  ["*.example.com", "write --to 'dns:*.example.com'"],
])("%s is refused with its cause", (to, cause) => {
  expect(refusalOf("app", to)).toContain(cause)
})

test("the password of a URL is not repeated", () => {
  expect(refusalOf("app", "dns:https://me:secret@example.com/")).toStartWith('selector "dns:https://example.com/"')
})

test("a name is only the destination of workloads in a rule", () => {
  expect(refusalOf("dns:example.com", "app")).toContain("can only be a destination")
  expect(refusalOf("net:outside", "dns:example.com")).toContain("only to the egress of workloads")
  expect(() => parseSelector("dns:example.com")).toThrow("only a rule can have it")
})

test("a name that a client has asked for never becomes a wildcard", () => {
  expect(["A.example.", "*.example"].map(selectorOfName)).toEqual(["dns:a.example", null])
})
