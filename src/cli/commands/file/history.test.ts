import { expect, test } from "bun:test"
import { ovl } from "../../testing.ts"

test("--since reads the local times that the listing prints, as `export --at` does", async () => {
  const asked: unknown[] = []
  const client = {
    async history({ since }: { since?: string | undefined }) {
      asked.push(since)
      return { begins: null, entries: [] }
    },
  }
  for (const since of ["2026-03-01 09:12:06", "2026-03-01T09:12:06Z", "5 minutes ago", "10m ago"])
    expect(await ovl(["history", "--since", since], { client })).toMatchObject({ status: 0, stderr: "" })
  expect(asked).toEqual([
    new Date(2026, 2, 1, 9, 12, 6).toISOString(),
    "2026-03-01T09:12:06.000Z",
    "2026-03-01T11:55:00.000Z",
    "2026-03-01T11:50:00.000Z",
  ])
  expect((await ovl(["history", "--since", "soon"], { client })).status).toBe(2)
})
