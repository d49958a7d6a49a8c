import { expect, test } from "bun:test"
import { ManualClock } from "../base/manual-clock.ts"
import {
  Audit,
  type RateLimitedClass,
  AUDIT_EVERYDAY_LINES_PER_SECOND_MAX as MAX,
  AUDIT_OBJECT_MAX_CHARS,
} from "./audit.ts"

const ASKER = { who: "nobody", from: "127.0.0.1:1" }

function made() {
  const recorded: string[] = []
  const clock = new ManualClock()
  const sink = {
    write: ({ object }: { object: string }) => void recorded.push(object),
    omitted: (count: number, of: RateLimitedClass) => void recorded.push(`left out ${count} ${of}`),
  }
  const audit = new Audit({ scope: "all", node: "n", clock, sinks: [sink] })
  const write = (object: string, limitClass: RateLimitedClass | null = "everyday") =>
    audit.write(ASKER, { what: "kv put", object }, {}, limitClass)
  return { told: recorded, clock, audit, write }
}

test("lines beyond the limit per second are counted, and the count is recorded", () => {
  const { told, clock, write, audit } = made()
  for (let i = 0; i < MAX + 7; i++) write(`k${i}`)
  expect([told.length, told.at(-1)]).toEqual([MAX, `k${MAX - 1}`])
  write("a change of the cluster", null)
  write("somebody at the door", "refused")
  expect(told.slice(-2)).toEqual(["a change of the cluster", "somebody at the door"])
  clock.advance(1_000)
  expect(told.at(-1)).toBe("left out 7 everyday")
  write("next")
  expect(told.at(-1)).toBe("next")
  for (let i = 0; i < MAX; i++) write("more")
  audit.close()
  expect([told.at(-1), clock.timers]).toEqual(["left out 1 everyday", 0])
})

test("long names are truncated, and control characters escaped", () => {
  const { told, write } = made()
  write("x".repeat(10_000))
  write("a\u001b[2J\u009b1m\nfake line")
  expect(told).toEqual([`${"x".repeat(AUDIT_OBJECT_MAX_CHARS)}...`, "a\\x1b[2J\\x9b1m\\x0afake line"])
})
