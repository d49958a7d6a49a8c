/** `make test-all`: every suite and proof of test/suites.ts, a line for each (docs/development/tests.md). */
import { readFileSync, rmSync } from "node:fs"
import { join } from "node:path"
import { PROOFS, SUITES } from "../test/suites.ts"
import { ROOT } from "../test/support/environment.ts"
import { flag, oneOf, runHarness } from "../test/support/harness.ts"
import { projectFiles } from "./project-files.ts"
import { RESULTS_FILE, runResumably, type Step } from "./resumable-run.ts"

const DIRECTORY = join(ROOT, ".cache/test-all")
/** Without the variables of the `make` that started this process, which would reach every step. */
const MAKE = ["env", "-u", "MAKEFLAGS", "-u", "ARGS", "-u", "SUITE", "make", "--no-print-directory"]

const STEPS: Step[] = [
  ...SUITES.map(({ name }) => ({ name, command: [...MAKE, "test", `SUITE=${name}`] })),
  ...PROOFS.map(({ name, make }) => ({ name, command: [...MAKE, ...make] })),
]
const NAMES = STEPS.map(({ name }) => name)

/** A hash of the project's files and the seed. */
function sources(): string {
  const hash = new Bun.CryptoHasher("sha256").update(process.env.SEED ?? "")
  for (const path of projectFiles(ROOT)) hash.update(`\0${path}\0`).update(readFileSync(join(ROOT, path)))
  return hash.digest("hex")
}

await runHarness({
  name: "test-all",
  options: { restart: flag("discard the saved results") },
  positionals: { placeholder: "[NAME...]", help: `only these, also if they have a result: ${NAMES.join(" ")}` },
  run({ restart }, words) {
    const names = words.map((word) => oneOf(NAMES, word, "suite or proof"))
    if (restart) rmSync(join(DIRECTORY, RESULTS_FILE), { force: true })
    const interruption = new AbortController()
    for (const name of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(name, () => interruption.abort())
    console.log(`logs: ${DIRECTORY}; after an interruption, make test-all continues`)
    const { signal } = interruption
    return runResumably({ steps: STEPS, names, cwd: ROOT, directory: DIRECTORY, sources, signal, print: console.log })
  },
})
