/** What the test runner, the tests and the harnesses agree on. */
import { resolve } from "node:path"

export const ROOT = resolve(import.meta.dir, "../..")

/**
 * Unmounts what the new mount namespace has inherited below /run. Such mounts disappear when the real machine removes them,
 * which would look like a change of this machine.
 */
export const FORGET_RUN =
  "{ cut -d' ' -f5 /proc/self/mountinfo | grep '^/run/' | tac | xargs -r umount -n -l 2>/dev/null || true; }"

/** Set in the test runner's sandbox. */
export const SANDBOX_VARIABLE = "TEST_SANDBOX"
