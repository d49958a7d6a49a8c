/** The lab on whose host this process runs. */
import { readFileSync } from "node:fs"
import type { ErrorKind } from "../../base/error-kind.ts"
import { type ErrorBody, OvlError, tryOr } from "../../base/errors.ts"
import { HOST_MARKER_FILE } from "../../linux/host/installed-service.ts"
import { selfCommand } from "../../linux/process/self-command.ts"
import { LabPaths } from "../paths.ts"
import type { Topology } from "../topology.ts"
import { onMachine } from "./enter.ts"

/** The error kind for each exit status of an `ovl` command. */
const KINDS: Record<number, ErrorKind> = { 2: "usage", 3: "not_found", 4: "conflict" }

export type OwnLab = { paths: LabPaths; host: string }

/** Returns the lab and the host on which this process runs, or null outside a lab. */
export function ownLab(): OwnLab | null {
  const [lab, host] = tryOr([], () => readFileSync(HOST_MARKER_FILE, "utf8").trim().split(" "))
  return lab && host ? { paths: new LabPaths(lab), host } : null
}

/**
 * Reads the lab's topology in the machine's mount namespace, because a host's own /run lacks the lab's files. Returns
 * null while the lab is incomplete.
 */
export function ownTopology({ paths, host }: OwnLab): Topology | null {
  return tryOr(null, () => onMachine(paths, host, () => paths.loadTopology()))
}

/**
 * Runs an `ovl lab` command for this lab on the machine, and returns its JSON and its warnings. The command runs as a
 * separate process, because it may wait for this daemon. Errors: lab_not_found, and the command's errors.
 */
export async function runLabCommand(words: readonly string[]): Promise<{ answer: unknown; warnings: string[] }> {
  const own = ownLab()
  if (own === null)
    throw new OvlError("lab_not_found", "this node is not in a lab", { hint: "`ovl lab up` starts one" })
  const command = selfCommand(["lab", ...words, "--name", own.paths.lab, "--json"])
  // Only PATH is passed on, because the command would read this daemon's variables as its options.
  const env = { PATH: process.env.PATH }
  const child = onMachine(own.paths, own.host, () => Bun.spawn(command, { cwd: "/", env, stderr: "pipe" }))
  const [output, notices] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
    child.exited,
  ])
  const lines = notices.trim().split("\n")
  const warnings = lines.flatMap((line) => /^warning: (.*)/.exec(line)?.[1] ?? [])
  if (output !== "") return { answer: JSON.parse(output), warnings }
  const { error } = tryOr({ error: null }, () => JSON.parse(lines.at(-1)!) as ErrorBody)
  if (!error) throw new OvlError("internal", `lab ${words[0]} ended without an answer: ${notices}`)
  throw OvlError.received({ ...error, kind: KINDS[child.exitCode ?? 1] })
}
