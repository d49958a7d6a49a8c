import { STOP_GRACE_MAX_MS, STOP_GRACE_MS } from "../../../base/limits.ts"
import { defineCommand } from "../../command.ts"
import type { BaseContext } from "../../context.ts"
import { forEachName } from "../../for-each-name.ts"
import { nodeOption, WORKLOAD_NAMES } from "../../node-option.ts"

export const GRACE_OPTION = {
  kind: "duration",
  value: "DURATION",
  min: 0,
  max: STOP_GRACE_MAX_MS,
  default: STOP_GRACE_MS,
  description: "Time between the stop signal and SIGKILL; if given, it overrides the workload's --stop-timeout",
} as const

/** Returns undefined unless `--grace` was given, so that each workload's own stop timeout applies. */
export function givenGraceMs({ options, origins }: BaseContext & { options: { grace: number } }) {
  return origins.grace === "default" ? undefined : options.grace
}

export const stop = defineCommand({
  path: ["stop"],
  task: "Workloads on this node",
  summary: "Stop workloads with SIGTERM, then SIGKILL after a grace period",
  details: "`ovl run --stop-signal SIGNAL` chooses another signal. A stop that ends in SIGKILL gives a warning.",
  examples: [
    { what: "One", line: "ovl stop web" },
    { what: "Two, with a grace period of a minute", line: "ovl stop --grace 1m web db" },
    { what: "On another node", line: "ovl stop --node host-2 web" },
  ],
  arguments: WORKLOAD_NAMES,
  options: { grace: GRACE_OPTION, ...nodeOption("stop") },
  async run(context) {
    const client = await context.client()
    const { node } = context.options
    const graceMs = givenGraceMs(context)
    return forEachName(context, context.arguments.names, (name) => client.stopWorkload(name, { graceMs, node }))
  },
})
