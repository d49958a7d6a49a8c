/** What the test runner, the tests and the harnesses agree on. */
import { resolve } from "node:path"

export const ROOT = resolve(import.meta.dir, "../..")

/** Where failed runs save their steps and logs. Tests can write there, and nowhere else in the project. */
export const SAVED_RUNS = {
  chaos: resolve(ROOT, "dist/chaos"),
  chores: resolve(ROOT, "dist/chores"),
  parity: resolve(ROOT, "dist/parity"),
}

/**
 * Unmounts what the new mount namespace has inherited below /run. Such mounts disappear when the real machine removes them,
 * which would look like a change of this machine.
 */
export const FORGET_RUN =
  "{ cut -d' ' -f5 /proc/self/mountinfo | grep '^/run/' | tac | xargs -r umount -n -l 2>/dev/null || true; }"

/** Set in the test runner's sandbox. */
export const SANDBOX_VARIABLE = "TEST_SANDBOX"
/** The home of whoever runs the tests. In the sandbox it is read-only, and HOME is an empty directory. */
export const CALLER_HOME_VARIABLE = "TEST_CALLER_HOME"

/**
 * Settings of the runtimes for processes that share the processors. Most of them live for seconds, so optimising their code
 * costs more than it gains, and helper threads only wait for a processor. The daemons of labs, files that run alone, long
 * tests and the harnesses keep the settings of a real host.
 */
export const SHARED_MACHINE: Record<string, string> = {
  BUN_JSC_useFTLJIT: "0",
  BUN_JSC_thresholdForOptimizeAfterWarmUp: "20000",
  BUN_JSC_thresholdForOptimizeAfterLongWarmUp: "20000",
  BUN_JSC_thresholdForOptimizeSoon: "20000",
  BUN_JSC_useConcurrentGC: "0",
  BUN_JSC_numberOfGCMarkers: "1",
  BUN_JSC_useWarmUpMarkedBlocks: "0",
  GOMAXPROCS: "1",
  GOGC: "800",
}
