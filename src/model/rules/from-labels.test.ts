import { expect, test } from "bun:test"
import { LABELS_MAX } from "../../base/limits.ts"
import type { Labels } from "../labels.ts"
import { rulesOfLabels, withClientLabels } from "./from-labels.ts"

const stored = (labels: Labels) =>
  withClientLabels(Object.fromEntries(Object.entries(labels).map(([key, value]) => [`ovl.rule.${key}`, value])))
const ruleOf = (labels: Labels) => rulesOfLabels(stored(labels)).rules[0]!

test("two spellings of a rule have the same clients, and other ports have others", () => {
  const rule = ruleOf({ "api.to": "dns:api.test", "api.port": "80,443" })
  expect(rule).toMatchObject({ to: "dns:api.test", ports: ["80/tcp", "443/tcp"] })
  expect(ruleOf({ "api.to": "dns:API.test", "api.port": "443/tcp, 80" })).toEqual(rule)
  expect(ruleOf({ "api.to": "dns:api.test" }).from).not.toBe(rule.from)
})

test("the label that marks a client follows from the others alone", () => {
  const labels = stored({ "db.to": "db" })
  expect(withClientLabels(labels)).toEqual(labels)
  expect(stored({ db: labels["ovl.rule.db"]! })).toEqual({})
})

test.each<[Labels, string]>([
  [{ "a.to": "db", "a.ports": "80" }, '"ovl.rule.a.ports": unknown label'],
  [{ a: "db" }, '"ovl.rule.a": unknown label'],
  [{ "a.port": "80" }, "ovl.rule.a.to is missing"],
  [{ "a.to": "db", "a.port": "" }, "the list of ports is empty"],
  [{ "a.to": "db", "a.port": "http" }, 'port "http": malformed'],
  [{ "a.to": "db,cache" }, 'selector "db,cache": malformed'],
])("%j defines no rule, and leaves another rule alone", (labels, why) => {
  const { rules, errors } = rulesOfLabels(stored({ ...labels, "b.to": "web" }))
  expect(rules.map(({ to }) => to)).toEqual(["web"])
  expect(errors.map(({ message }) => message)).toEqual([expect.stringContaining(why)])
})

test("rules beyond the limit of labels are reported", () => {
  const labels = stored(Object.fromEntries(Array.from({ length: LABELS_MAX - 1 }, (_, at) => [`r${at}.to`, "db"])))
  const { rules, errors } = rulesOfLabels(labels)
  expect({ rules: rules.length, errors: errors.length }).toEqual({ rules: 1, errors: LABELS_MAX - 2 })
})
