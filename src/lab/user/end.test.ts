import { expect, spyOn, test } from "bun:test"
import * as processes from "../../linux/process/process.ts"
import { STOP_TIMEOUT_MS } from "../limits.ts"
import { killMembers } from "./end.ts"
import * as records from "./keeper-record.ts"

const RECORD = { keeper: 2, guard: 3, userNamespace: "user:[1]", machineNetwork: "net:[1]" }
/** This pid is above the kernel's PID_MAX_LIMIT, so no real process has it. */
const STUCK = 5_000_000

test("a process that outlasts SIGKILL is named", () => {
  let now = 0
  using _clock = spyOn(performance, "now").mockImplementation(() => now)
  using _kill = spyOn(processes, "kill").mockImplementation(() => {
    now += STOP_TIMEOUT_MS
    return true
  })
  using _pids = spyOn(records, "ownProcesses").mockReturnValue([STUCK])
  using _namespace = spyOn(records, "namespaceOf").mockReturnValue(RECORD.userNamespace)
  using _record = spyOn(records, "recordOf").mockReturnValue(RECORD)
  using stderr = spyOn(process.stderr, "write").mockReturnValue(true)
  killMembers(RECORD)
  expect(stderr.mock.calls).toEqual([[`warning: processes of your labs did not exit: pid ${STUCK}\n`]])
})
