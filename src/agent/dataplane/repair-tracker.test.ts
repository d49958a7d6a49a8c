import { expect, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { RepairTracker } from "./repair-tracker.ts"

test("a failure that outlasts reconciles is logged once, and again after a success", () => {
  let logged = 0
  const repairs = new RepairTracker({
    kernel: { apply: () => {}, hasChangedSysctl: () => false },
    log: { ...silentLog, error: () => void logged++ },
    onRepair: () => {},
  })
  for (let reconciles = 0; reconciles < 3; reconciles++) {
    repairs.clearProblems()
    repairs.failed("firewall", new Error("refused"))
  }
  expect([logged, repairs.problems.length]).toEqual([1, 1])
  repairs.clearProblems()
  repairs.succeeded("firewall")
  repairs.failed("firewall", new Error("refused"))
  expect(logged).toBe(2)
})
