import { expect, test } from "bun:test"
import { ManualClock } from "../base/manual-clock.ts"
import { ADMINISTRATORS } from "../base/shares.ts"
import {
  Audit,
  type AuditLine,
  AUDIT_REPEAT_PERIOD_MS,
  AUDIT_REPEATS_MAX,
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

test("a token is hidden before the name is truncated", () => {
  const { told, write } = made()
  write(`${"/".repeat(AUDIT_OBJECT_MAX_CHARS - 20)}Zq3-Xk9_PbT7vLw2RmC8yHd4NfJ6sGa1`)
  expect(told[0]).toEndWith("/[secret]")
})

test("a tenant's flood of refusals does not displace those of others", () => {
  const { told, audit } = made()
  const refuse = (share: string | undefined, object: string) =>
    audit.write({ ...ASKER, share }, { what: "network rm", object }, { error: "forbidden" }, "refused")
  for (let n = 0; n < 1_000; n++) refuse("acme", `acme-${n}`)
  for (const share of ["blue", undefined, ADMINISTRATORS]) refuse(share, `of ${share}`)
  expect(told.slice(24)).toEqual(["acme-24", "of blue", "of undefined", "of "])
})

test("a refusal that is repeated is recorded a few times, and then counted", () => {
  const lines: AuditLine[] = []
  const clock = new ManualClock()
  const sinks = [{ write: (line: AuditLine) => void lines.push(line), omitted() {} }]
  const audit = new Audit({ scope: "changes", node: "n", clock, sinks })
  const refuse = (port: number) =>
    audit.write({ ...ASKER, from: `[::1]:${port}` }, { what: "rm", object: "a" }, { error: "forbidden" }, "refused")
  for (let port = 0; port < 100; port++) {
    refuse(port)
    clock.advance(2_000)
  }
  expect(lines).toHaveLength(AUDIT_REPEATS_MAX)
  clock.advance(AUDIT_REPEAT_PERIOD_MS)
  refuse(1)
  expect(lines.slice(AUDIT_REPEATS_MAX).map(({ repeated }) => repeated)).toEqual([100 - AUDIT_REPEATS_MAX, undefined])
})
