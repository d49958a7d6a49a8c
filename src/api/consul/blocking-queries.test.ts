import { expect, test } from "bun:test"
import { BlockingQueries } from "./blocking-queries.ts"

test("answers without a body count towards the limit of shared answers", () => {
  const queries = new BlockingQueries()
  const ask = (n: number) => queries.sharedAnswer(`key ${n}`, 1, () => ({ body: "", headers: {}, status: 404 }))
  const answers = Array.from({ length: 300_000 }, (_, n) => ask(n))
  expect(ask(0)).toBe(answers[0]!)
  expect(ask(answers.length - 1)).not.toBe(answers.at(-1)!)
})
