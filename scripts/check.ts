/**
 * `make check`: checks the sources without running them. Prints one line for each check, followed by its findings if it
 * failed. `scripts/test.ts` runs the same checks and counts each as a test.
 */
import { readFileSync, statSync } from "node:fs"
import { homedir } from "node:os"
import { dirname, join } from "node:path"
import { SUITES } from "../test/suites.ts"
import { ROOT } from "./compile.ts"
import { contentsProblems } from "./doc-contents.ts"
import { docProblems } from "./doc-links.ts"
import { featureProblems } from "./feature-coverage.ts"
import { checkTree } from "./layering.ts"
import { lockfileProblems, readLockfile } from "./lockfile.ts"
import { projectFiles } from "./project-files.ts"
import { staleCodeTables, staleReference } from "./reference.ts"
import { allTestFiles, suiteProblems } from "./suite-files.ts"

export interface Check {
  name: string
  /** The problems found, as text to print; empty if the check passes. */
  findings: () => Promise<string> | string
}

export interface CheckResult {
  name: string
  ok: boolean
  findings: string
  seconds: number
}

const TEXT_FILE_MAX_BYTES = 1_000_000

/** Runs a script of `node_modules` with this runtime. Returns its output if it fails, else an empty text. */
async function tool(script: string, ...args: string[]): Promise<string> {
  const child = Bun.spawn([process.execPath, join(ROOT, "node_modules", script), ...args], {
    cwd: ROOT,
    // The type checker is a Go program, which spends a sixth of its time collecting garbage by default.
    env: { GOGC: "400", ...process.env },
    stdin: "ignore",
    stdout: "pipe",
    stderr: "pipe",
  })
  const [out, err, status] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
    child.exited,
  ])
  return status === 0 ? "" : `${out}${err}`.trim() || `${script} ended with status ${status}`
}

const CHECKS: Check[] = [
  {
    name: "format and lint",
    findings: () => tool("@biomejs/biome/bin/biome", "check", "--error-on-warnings", "--max-diagnostics=30", "."),
  },
  { name: "types", findings: () => tool("typescript/bin/tsc", "--checkers", "1", "--project", ".") },
  { name: "layering", findings: () => checkTree(ROOT).join("\n") },
  { name: "suites", findings: () => suiteProblems(SUITES, allTestFiles(ROOT)).join("\n") },
  { name: "features in CI", findings: () => featureProblems(ROOT).join("\n") },
  { name: "lockfile", findings: () => lockfileProblems(readLockfile(ROOT)).join("\n") },
  { name: "reference", findings: () => [...staleReference(ROOT), ...staleCodeTables(ROOT)].join("\n") },
  { name: "documentation", findings: () => [...docProblems(ROOT), ...contentsProblems(ROOT)].join("\n") },
  { name: "no local paths", findings: () => localPaths(ROOT).join("\n") },
]

const SHARED_PATHS = ["/", "/tmp", "/root", "/home", "/usr", "/usr/src", "/usr/local", "/usr/local/src", "/opt", "/srv"]

/** Paths that exist on this machine only: the checkout, its parent, and the user's home. */
function machinePaths(root: string): string[] {
  return [root, dirname(root), homedir()].filter((localPath) => !SHARED_PATHS.includes(localPath))
}

/** Lines of the project's files that contain one of the `paths`, which other machines do not have. */
export function localPaths(root: string, paths: string[] = machinePaths(root)): string[] {
  const patterns = paths.map(
    (localPath) => new RegExp(`(?<![\\w.*-])${localPath.replaceAll(/[.*+?^$()[\]{}|\\]/g, "\\$&")}(?![\\w-])`),
  )
  return projectFiles(root)
    .filter((path) => statSync(join(root, path)).size <= TEXT_FILE_MAX_BYTES)
    .flatMap((path) =>
      readFileSync(join(root, path), "utf8")
        .split("\n")
        .flatMap((line, index) =>
          patterns.some((pattern) => pattern.test(line))
            ? [`${path}:${index + 1}: names a local path: ${line.trim()}`]
            : [],
        ),
    )
}

/** Runs the checks one after another and prints each result at once. */
export async function runChecks(): Promise<CheckResult[]> {
  const results: CheckResult[] = []
  for (const { name, findings } of CHECKS) {
    const started = performance.now()
    let found: string
    try {
      found = await findings()
    } catch (error) {
      found = error instanceof Error ? (error.stack ?? error.message) : String(error)
    }
    const result = { name, ok: found === "", findings: found, seconds: (performance.now() - started) / 1000 }
    console.log(`${result.ok ? "ok    " : "FAILED"}  ${name.padEnd(16)} ${result.seconds.toFixed(2)} s`)
    if (!result.ok) console.log(found)
    results.push(result)
  }
  return results
}

if (import.meta.main) {
  const failed = (await runChecks()).filter((result) => !result.ok).length
  console.log(failed === 0 ? "check: all passed" : `check: ${failed} of ${CHECKS.length} failed`)
  process.exitCode = failed === 0 ? 0 : 1
}
