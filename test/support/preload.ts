/** Runs before the test files in every process of `bun test` (bunfig.toml). */
import * as fc from "fast-check"
import { SANDBOX_VARIABLE } from "./environment.ts"
import { isRoot } from "./needs.ts"
import { SEED } from "./seed.ts"

if (isRoot && process.env[SANDBOX_VARIABLE] === undefined) {
  console.error("bun test: refused as root outside the sandbox: a test could change this machine's network and files")
  console.error("hint: bun scripts/test.ts FILE [-t PATTERN]")
  process.exit(1)
}

// The caller's umask must not decide the modes of the tests' files.
process.umask(0o022)
fc.configureGlobal({ seed: SEED })
