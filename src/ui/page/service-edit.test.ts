import { expect, test } from "bun:test"
import { type ServiceView, serviceUpdateSchema } from "../../model/services/service.ts"
import { changedSettings, newSettings } from "../../model/services/settings.ts"
import { changedValues, serviceFields, updateCommand, updateEffect, updateRequest } from "./service-edit.ts"

const PLAIN = { ports: ["80:8080", "9000-9009/udp"], check: "http:/", intervalMs: 1_500 }
const OPTIONAL = { publish: ["8000:80"], checkHost: "a.test", checkPort: 81, checkTimeoutMs: 300, checkFailures: 3 }
const SETTINGS = newSettings("web", { ...PLAIN, ...OPTIONAL, affinity: "client", prefer: "local" })
const WEB = { ...SETTINGS, vip: "10.0.0.9", vip6: "fd00::9" } as ServiceView
const SHOWN = Object.fromEntries(Object.entries(serviceFields(WEB)).map(([key, { initial = "" }]) => [key, initial]))

test("the form holds every setting of an update, but for the clients of published ports", () => {
  const request = updateRequest(SHOWN)
  expect([...Object.keys(request), "publishFrom"].sort()).toEqual(Object.keys(serviceUpdateSchema.shape).sort())
  expect(newSettings("web", request)).toEqual(SETTINGS)
})

test("only what was changed is in the request and the command", () => {
  const changed = changedValues(WEB, { ...SHOWN, port: "80, 443", interval: "1m", "keep-connections": "yes" })
  expect(updateRequest(changed)).toEqual({ ports: ["80", "443"], intervalMs: 60_000 })
  expect(updateCommand("web.red", changed)).toBe("ovl service update web.red --port 80 --port 443 --interval 1m")
})

test("an emptied field resets its setting", () => {
  const emptied = { publish: "", "check-host": "", "check-port": "", "check-timeout": "", "check-failures": "" }
  const changed = changedValues(WEB, { ...emptied, affinity: "none", prefer: "none" })
  expect(changedSettings("web", SETTINGS, updateRequest(changed))).toEqual(newSettings("web", PLAIN))
  expect(updateCommand("web", changed)).toEndWith("--unpublish")
})

test("the effect names the settings that another kind of check resets", () => {
  expect(updateEffect(WEB, { check: "tcp" })).toStartWith(
    "This changes: Health check. The check tcp resets: Check host.",
  )
})

test.each([
  [{ vip: "" }, "needs an address"],
  [{ interval: "5" }, '"5" is not a duration'],
  [{ "check-port": "http" }, '"http" is not a whole number'],
  [{ vip: "10.0.0.1 10.0.0.2 10.0.0.3" }, "at most two addresses"],
])("%j is refused", (changed, message) => {
  expect(() => updateRequest(changed)).toThrow(message)
})
