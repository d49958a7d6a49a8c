/**
 * A compiled program obeys the variables that configure Bun, and no compile option turns that off (Bun's manual,
 * "Single-file executable"). A caller sets them for other programs, so the build renames them in the embedded
 * runtime. The process's environment stays as it is, and `ovl run -e BUN_OPTIONS` passes the caller's value on.
 *
 * `BUN_JSC_*` stays: the tests tune the engine with it.
 */

/** The variables that the executable ignores, with what each would do to ovl. */
export const IGNORED_VARIABLES = {
  BUN_OPTIONS: "adds options of the runtime, such as --preload",
  BUN_BE_BUN: "runs Bun's command line instead of the program",
  BUN_INSPECT: "opens a debugger's port, and may wait for a debugger",
  BUN_INSPECT_CONNECT_TO: "connects to a debugger",
  BUN_INSPECT_PRELOAD: "loads a file before the program",
  BUN_CONFIG_VERBOSE_FETCH: "prints each request with its token",
  BUN_CONFIG_MAX_HTTP_REQUESTS: "limits the requests to the daemon, Docker and etcd",
  BUN_FEATURE_FLAG_NO_ORPHANS: "kills daemons and workloads when the process that started them ends",
} as const

/** No shell can set a variable whose name begins with this character. Bun's built-in JavaScript accepts it in a name. */
const UNSETTABLE = "$".charCodeAt(0)

/**
 * Renames the variables in `runtime`, the bytes of Bun's executable. Only a name's first byte changes, because the linker
 * may let another string share the end of a name, such as `OPTIONS`. Throws if the runtime lacks a name.
 */
export function hideVariables(runtime: Buffer): void {
  const offsets = Object.keys(IGNORED_VARIABLES).flatMap((name) => {
    const found = offsetsOf(runtime, name)
    if (found.length === 0) throw new Error(`the runtime has no variable ${name}: update scripts/runtime-variables.ts`)
    return found
  })
  for (const offset of offsets) runtime[offset] = UNSETTABLE
}

function offsetsOf(bytes: Buffer, text: string): number[] {
  const offsets: number[] = []
  for (let at = bytes.indexOf(text); at >= 0; at = bytes.indexOf(text, at + 1)) offsets.push(at)
  return offsets
}
