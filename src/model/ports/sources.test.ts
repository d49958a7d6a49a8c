import { expect, test } from "bun:test"
import { changedSettings, newSettings } from "../services/settings.ts"
import { coversSources, parseSources, parseWorkloadPorts, SOURCES_MAX } from "./sources.ts"

test("sources are stored as distinct subnets", () => {
  expect(parseSources(["192.0.2.7", "2001:DB8:0::/32", "192.0.2.7/32"])).toEqual(["192.0.2.7/32", "2001:db8::/32"])
})

test.each([
  ["the list is empty", []],
  ["is no address or subnet", ["example.org"]],
  ["host bits are set", ["192.0.2.7/24"]],
  ["any cannot be combined", ["any", "192.0.2.7"]],
  ["more than", Array.from({ length: SOURCES_MAX + 1 }, (_, at) => `192.0.2.${at}`)],
])("a list is refused: %s", (why, texts) => {
  expect(() => parseSources(texts)).toThrow(why)
})

test("a workload's sources need a port", () => {
  expect(() => parseWorkloadPorts({ publishFrom: ["192.0.2.7"] })).toThrow("needs a published port")
})

test("a service keeps its sources while it publishes no port, until `any`", () => {
  const created = newSettings("web", { ports: [80], publish: ["8080:80"], publishFrom: ["192.0.2.0/24"] })
  const unpublished = changedSettings("web", created, { publish: [] })
  expect(changedSettings("web", unpublished, { publish: ["81:80"] }).publishFrom).toEqual(["192.0.2.0/24"])
  expect(changedSettings("web", created, { publishFrom: ["any"] }).publishFrom).toBeUndefined()
})

test("a whole family covers neither the other family nor every client", () => {
  const covers = (inner?: string[]) => coversSources(["0.0.0.0/0"], inner)
  const found = { own: covers(["10.0.0.0/8"]), other: covers(["::1/128"]), all: covers() }
  expect(found).toEqual({ own: true, other: false, all: false })
})
