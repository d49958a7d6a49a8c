/** Refusals of an action that the state of a workload does not allow. `verb` names the action. */
import { OvlError } from "../../base/errors.ts"
import type { Problem } from "../../model/node.ts"
import type { WorkloadRecord } from "./record.ts"

export function workloadExited(verb: string, { name }: WorkloadRecord): OvlError {
  return new OvlError("workload_exited", `cannot ${verb} ${name}: it has exited`, {
    hint: `start it again: \`ovl start ${name}\``,
  })
}

export function workloadPaused(verb: string, { name }: WorkloadRecord): OvlError {
  return new OvlError("workload_paused", `cannot ${verb} ${name}: it is paused`, { hint: unpauseHint(name) })
}

export function pausedProblem({ name }: WorkloadRecord): Problem {
  return { code: "workload_paused", level: "warning", message: `workload ${name} is paused`, hint: unpauseHint(name) }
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
    command.length === 0 ? `\`ovl stop ${name}\` ends it` : `try again later, or start it now: \`ovl restart ${name}\``
  return new OvlError("workload_without_process", `cannot ${verb} ${name}: ${why}`, { hint })
}

export function workloadInForeground({ name }: WorkloadRecord): OvlError {
  return new OvlError("workload_in_foreground", `cannot restart ${name}: it belongs to an \`ovl run\` without -d`, {
    hint: `end it with \`ovl stop ${name}\`, and repeat its \`ovl run\``,
  })
}
