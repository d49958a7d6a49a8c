/** The lab on whose host this process runs. */
import { readFileSync } from "node:fs"
import type { ErrorKind } from "../../base/error-kind.ts"
import { type ErrorBody, OvlError, tryOr } from "../../base/errors.ts"
import { selfCommand } from "../../linux/self-command.ts"
import { HOST_MARKER_FILE, LabPaths } from "../paths.ts"
import type { Topology } from "../topology.ts"
import { onMachine } from "./enter.ts"

/** By exit status. */
const KINDS: Record<number, ErrorKind> = { 2: "usage", 3: "not_found", 4: "conflict" }

export type OwnLab = { paths: LabPaths; host: string }

/** Null outside of a lab. */
export function ownLab(): OwnLab | null {
  const [lab, host] = tryOr([], () => readFileSync(HOST_MARKER_FILE, "utf8").trim().split(" "))
  return lab && host ? { paths: new LabPaths(lab), host } : null
}

/** Null while the lab is incomplete. A host has a /run of its own, without the lab's files. */
export function ownTopology({ paths, host }: OwnLab): Topology | null {
  return tryOr(null, () => onMachine(paths, host, () => paths.loadTopology()))
}

/**
 * Runs a command of `ovl lab` for this lab on its machine, and returns its JSON and its warnings. It is a process of its own
 * because a command may wait for this daemon. Errors: lab_not_found, and those of the command.
 */
export async function runLabCommand(words: readonly string[]): Promise<{ answer: unknown; warnings: string[] }> {
  const own = ownLab()
  if (own === null)
    throw new OvlError("lab_not_found", "this node is not in a lab", { hint: "`ovl lab up` starts one" })
  const command = selfCommand(["lab", ...words, "--name", own.paths.lab, "--json"])
  // The variables of this daemon would be options of the command.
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
