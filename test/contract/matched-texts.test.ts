/** Messages by which another process decides: what this build writes, and what 0.3.0 wrote, is recognised. */
import { expect, test } from "bun:test"
import * as z from "zod"
import { schemaError } from "../../src/api/errors.ts"
import {
  exhaustedText,
  hasNarrowRemedy,
  isExhausted,
  isUnknownField,
  narrowRemedyText,
} from "../../src/base/matched-texts.ts"
import { consulError } from "../../src/client/consul-error.ts"
import {
  antiSpoofText,
  namesCause,
  notForwardedText,
  rpFilterText,
  ruleDropText,
} from "../../src/model/diagnostics/drop-causes.ts"
import { snapshotInvalid } from "../../src/store/snapshot/format.ts"

test("a field that the daemon does not know", () => {
  const refusal = (body: object) =>
    schemaError(z.strictObject({ name: z.string() }).safeParse(body).error!, "request", "request_invalid", "usage")
  expect(refusal({ name: "a", later: 1 }).message).toBe('request refused: unknown field: "later"')
  expect([refusal({ name: "a", later: 1 }), refusal({ name: 1 })].map(isUnknownField)).toEqual([true, false])
})

test("the network that has no free address", () => {
  const message = exhaustedText("red", ["10.0.0.0/30"])
  expect(message).toBe("network red: no free address in 10.0.0.0/30")
  expect(["red", "re", "red2"].map((network) => isExhausted(network, message))).toEqual([true, false, false])
})

test("a narrow tunnel that ovl works around", () => {
  expect(narrowRemedyText(1280)).toBe("ovl sends at most 1280 bytes there")
  expect([`are lost; ${narrowRemedyText(1280)}`, "are lost"].map(hasNarrowRemedy)).toEqual([true, false])
})

test("a client names the snapshot itself", () => {
  const text = snapshotInvalid("it is cut off").message
  expect(text).toBe("read snapshot: it is cut off")
  expect(consulError("cannot restore a", { status: 422, code: null, text }).message).toBe(
    "cannot restore a: it is cut off",
  )
})

test("a trace that has seen where its packet ended", () => {
  const rule = { family: "ip", table: "filter", chain: "INPUT", handle: 4 }
  const details = [
    ruleDropText(null, rule, "icmp"),
    ruleDropText("web", { ...rule, handle: null }, "icmp"),
    rpFilterText("router", "10.0.0.2", "eth0", "no route back"),
    antiSpoofText("10.0.0.9", "it has another address"),
    notForwardedText("router", "10.0.1.2", "net.ipv4.ip_forward"),
  ]
  expect(details.filter((detail) => !namesCause(detail))).toEqual([])
  expect(namesCause("web does not accept the request: its firewall or rp_filter drops it")).toBe(false)
})
