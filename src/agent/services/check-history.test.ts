import { expect, test } from "bun:test"
import { CheckHistory } from "./check-history.ts"
import type { MemberProbeResult } from "./member-probe.ts"

const RESULTS: Record<string, MemberProbeResult> = {
  200: { isPassing: true, output: "200" },
  503: { isPassing: false, output: "503" },
  timeout: { isPassing: false, output: "timed out", awaited: "answer" },
}

test.each([
  ["200 503 503", "passing"],
  ["200 503 503 timeout", "out"],
  ["200 503 timeout timeout timeout", "out"],
  ["200 503 200 timeout timeout timeout", "late"],
  ["200 timeout timeout timeout 503 timeout", "out"],
])("with three failures allowed, %s leaves a member %s", (answers, expected) => {
  const history = new CheckHistory(3)
  const verdicts = answers.split(" ").map((answer) => history.judge(RESULTS[answer]!))
  const { isPassing, isStalled } = verdicts.at(-1)!
  expect<string>(isPassing ? "passing" : isStalled ? "late" : "out").toBe(expected)
})
