/** Refusals of an action that the state of a workload does not allow. `verb` names the action. */
import { OvlError } from "../../base/errors.ts"
import { signalName } from "../../model/workloads/signals.ts"
import type { CommandState, WorkloadRecord } from "./record.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

export function workloadExited(verb: string, { name }: WorkloadRecord): OvlError {
  return new OvlError("workload_exited", `cannot ${verb} ${name}: it has exited`, {
    hint: `start it again: \`ovl start ${name}\``,
  })
}

export function workloadPaused(verb: string, { name }: WorkloadRecord): OvlError {
  return new OvlError("workload_paused", `cannot ${verb} ${name}: it is paused`, { hint: unpauseHint(name) })
}

export function pausedProblem({ name }: WorkloadRecord): Problem {
  const message = `workload ${name} is paused`
  return newProblem("workload_paused", { message, hint: unpauseHint(name), about: { workload: name } })
}

export function notRestoredProblem({ name, reason }: WorkloadRecord): Problem {
  const message = `workload ${name} has not started again: ${reason}`
  return newProblem("workload_incomplete", { message, hint: "remove the cause; the daemon keeps trying" })
}

/** Warns of a command that keeps failing. An older supervisor reports a failure only until the next start. */
export function failingProblems({ name }: WorkloadRecord, state: CommandState | null): Problem[] {
  const exit = state?.failing === undefined && (state?.restartCount ?? 0) > 1 ? state?.last : state?.failing
  if (!exit?.exitCode) return []
  const why = exit.reason === "oom" ? "out of memory" : (exit.reason ?? `exit status ${exit.exitCode}`)
  const message = `workload ${name} keeps failing: ${why}`
  const hint = `its restart policy keeps trying; \`ovl logs ${name}\` shows its output`
  return [newProblem("workload_failing", { message, hint, about: { workload: name } })]
}

export function unsavedProblem({ name }: WorkloadRecord, why: OvlError): Problem {
  const message = `workload ${name} is not saved, so it would not come back after a reboot: ${why.message}`
  const hint = "remove the cause; the daemon then saves it"
  return newProblem(why.code === "disk_full" ? "disk_full" : "data_read_only", { message, hint })
}

export function killedProblem({ name }: WorkloadRecord, signal: number, graceMs: number): Problem {
  const message = `workload ${name} was killed with SIGKILL: it had not ended ${graceMs / 1_000}s after ${signalName(signal)}`
  const hint = "run it with a longer --stop-timeout, or with the --stop-signal that its program expects"
  return newProblem("workload_killed", { message, hint })
}

function unpauseHint(name: string): string {
  return `continue it: \`ovl unpause ${name}\``
}

export function workloadNotPaused({ name }: WorkloadRecord): OvlError {
  return new OvlError("workload_not_paused", `cannot unpause ${name}: it is not paused`, {
    hint: "`ovl ps` shows the state of each workload",
  })
}

export function workloadWithoutProcess(verb: string, { name, command }: WorkloadRecord): OvlError {
  const why = command.length === 0 ? "it has no command" : "its command waits for its next start"
  const hint =
    command.length === 0 ? `\`ovl stop ${name}\` stops it` : `try again later, or start it now: \`ovl restart ${name}\``
  return new OvlError("workload_without_process", `cannot ${verb} ${name}: ${why}`, { hint })
}

export function workloadInForeground(verb: string, { name }: WorkloadRecord): OvlError {
  return new OvlError("workload_in_foreground", `cannot ${verb} ${name}: it belongs to an \`ovl run\` without -d`, {
    hint: `stop it with \`ovl stop ${name}\`, and repeat its \`ovl run\``,
  })
}

export function workloadOfOlderLab({ name }: WorkloadRecord): OvlError {
  const message = `cannot start ${name} again: a lab of a version before 0.4.0 has run its \`exec\`, which cannot be repeated`
  return new OvlError("workload_of_older_lab", message, {
    hint: `remove it with \`ovl rm --force ${name}\`, and run \`ovl lab up\` on the machine`,
  })
}

/** Replaces the hint of `address_taken`, which names an option that `run` has and `start` lacks. */
export function withStartHint(error: unknown, { name }: WorkloadRecord): unknown {
  if (!(error instanceof OvlError) || error.code !== "address_taken") return error
  const hint = `free the address and repeat \`ovl start ${name}\`, or remove ${name} and run it with another one`
  return new OvlError("address_taken", error.message, { hint, cause: error })
}
