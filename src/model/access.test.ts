import { expect, test } from "bun:test"
import { type Access, accessChanges } from "./access.ts"
import { parsePortMapping } from "./ports/port-mapping.ts"
import { ruleSettings } from "./rules/settings.ts"

const closedWith = (...lists: string[][]): Access => ({
  closed: true,
  rules: lists.map((ports) => ruleSettings({ from: "web", to: "db", ports })),
})
const publishing = (port: string, ...publishFrom: string[]): Access => ({
  publish: [parsePortMapping(port)],
  publishFrom: publishFrom.length > 0 ? publishFrom : undefined,
})

test.each<[string, Access, Access]>([
  ["unencrypted traffic", { secure: true }, {}],
  ["connections without a rule", closedWith(["80"]), { rules: closedWith(["80"]).rules }],
  ["egress without a rule", { closedEgress: true }, {}],
  ["rules from labels", {}, { labelRules: true }],
  ["read access to Consul's keys", { consul: "off" }, { consul: "read" }],
  ["write access to Consul's keys", { consul: "read" }, { consul: "write" }],
  [
    "read access to Consul's keys below a/",
    { consul: "read", consulPrefix: "a/b/" },
    { consul: "read", consulPrefix: "a/" },
  ],
  ["web to db on 80/tcp", closedWith(["443"]), closedWith(["80", "443"])],
  ["web to db", closedWith(["443"]), closedWith([])],
  ["the port 0.0.0.0:81->80/tcp", publishing("127.0.0.1:81:80"), publishing("81:80")],
  [
    "clients of published ports outside --publish-from 10.0.0.0/9",
    publishing("81:80", "10.0.0.0/9"),
    publishing("81:80", "10.0.0.0/8"),
  ],
])("one direction opens %s, and the other cuts it", (what, narrow, wide) => {
  const forth = accessChanges(narrow, wide)
  expect(forth).toMatchObject({ opened: [{ what }], cut: [] })
  expect(accessChanges(wide, narrow)).toEqual({ opened: [], cut: forth.opened })
})

test("a published port that leads to another port of the workload opens that port", () => {
  expect(accessChanges(publishing("81:80"), publishing("81:22"))).toMatchObject({
    opened: [{ what: "the port 0.0.0.0:81->22/tcp" }],
    cut: [{ what: "the port 0.0.0.0:81->80/tcp" }],
  })
})

test("only a wider address lifts the limit of a published port, whatever its target", () => {
  const lifts = (before: string, after: string) =>
    accessChanges(publishing(before), publishing(after)).opened.map(({ liftsLimit }) => liftsLimit)
  expect(lifts("127.0.0.1:81:80", "81:22")).toEqual([true])
  expect(lifts("81:80", "127.0.0.1:81:22")).toEqual([false])
  expect(lifts("81:80", "127.0.0.1:81-82:80-81")).toEqual([false])
})

test.each<[string, Access, Access]>([
  ["a range is split among rules", closedWith(["80-90"]), closedWith(["80-85"], ["86-90"])],
  ["an open network gets a rule", {}, { rules: closedWith(["80"]).rules }],
  ["the prefix changes without Consul's API", { consulPrefix: "a/" }, {}],
])("nothing changes if %s", (_, before, after) => {
  expect(accessChanges(before, after)).toEqual({ opened: [], cut: [] })
})
