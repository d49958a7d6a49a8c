/** Compares the programs that a suite is about to run with the rows of test/software.ts. */
import type { Software } from "../test/software.ts"

export interface FoundSoftware {
  /** Name and version of each program. */
  found: string[]
  /** A line for each program that would make the documented table untrue. */
  problems: string[]
}

/**
 * Programs of Debian 12 are the machine's own. On another system they have other versions, which is no problem:
 * the table then says nothing about this run.
 */
export function findSoftware(rows: readonly Software[], cwd: string): FoundSoftware {
  const result: FoundSoftware = { found: [], problems: [] }
  for (const row of rows) {
    if (row.probe === undefined) continue
    const { stdout } = Bun.spawnSync(["sh", "-c", row.probe], { cwd, stderr: "ignore" })
    const version = /\d+(\.\d+)*/.exec(stdout.toString().replaceAll("x86_64", ""))?.[0]
    result.found.push(`${row.name} ${version ?? "not found"}`)
    if (row.origin !== "Debian 12" && !isAccepted(row, version))
      result.problems.push(
        `${row.name} of ${row.origin} is ${version ?? "missing"}, test/software.ts has ${row.version}`,
      )
  }
  return result
}

export function movesOn({ origin }: Software): boolean {
  return origin === "Debian unstable" || origin === "conda-forge"
}

function isAccepted(row: Software, version: string | undefined): boolean {
  if (version === undefined) return false
  const start = version.split(".").slice(0, row.version.split(".").length).join(".")
  const order = start.localeCompare(row.version, "en", { numeric: true })
  return order === 0 || (order > 0 && movesOn(row))
}
