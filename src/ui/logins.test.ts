import { expect, test } from "bun:test"
import { Logins } from "./routes.ts"

test("a code works once, and for ten minutes", () => {
  let now = 0
  const logins = new Logins(() => now)
  const { code, expires } = logins.create()
  expect(expires).toBe("1970-01-01T00:10:00.000Z")
  logins.use(code)
  expect(() => logins.use(code)).toThrow("login refused")
  const late = logins.create()
  now = 600_000
  expect(() => logins.use(late.code)).toThrow("login refused")
})

test("keeps the newest codes only", () => {
  const logins = new Logins(() => 0)
  const first = logins.create()
  const rest = Array.from({ length: 64 }, () => logins.create())
  expect(() => logins.use(first.code)).toThrow("login refused")
  for (const { code } of rest) logins.use(code)
})
