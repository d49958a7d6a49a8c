import type { LabView } from "../../../lab/list.ts"
import { RUN_LAB_VARIABLE } from "../../../base/lab-run-variables.ts"
import { defineCommand } from "../../command.ts"
import { announceEnd, DRY_RUN_OPTION } from "../../ended-objects.ts"
import { LAB_OPTIONS } from "../../lab/options.ts"
import { progressOf } from "../../render/progress.ts"

export const labDown = defineCommand({
  path: ["lab", "down"],
  task: "Labs on this machine",
  summary: "Stop a lab and remove everything it created",
  examples: [
    { what: "The red/green lab", line: "ovl lab down" },
    { what: "All your labs", line: "ovl lab down --all" },
    { what: "Show what it would remove", line: "ovl lab down --dry-run" },
  ],
  options: { ...LAB_OPTIONS, all: { kind: "flag", description: "All labs" }, "dry-run": DRY_RUN_OPTION },
  async run(context) {
    const { name, all } = context.options
    if (all) context.warnIgnored(["name"], "--all removes every lab")
    const { labDown: takeApart, labsDown, workloadsOfLab } = await import("../../../lab/down.ts")
    const { resolveLabName, listLabs } = await import("../../../lab/list.ts")
    const chosen = all ? listLabs().map((lab) => lab.name) : [resolveLabName(name)]
    // Removing the lab of `lab run` from inside would kill its command, and so lose the command's exit status.
    const ofRun = chosen.find((lab) => lab === context.io.env[RUN_LAB_VARIABLE])
    if (ofRun) context.notice(`lab ${ofRun} is removed when the command of \`lab run\` ends`)
    const names = chosen.filter((lab) => lab !== ofRun)
    const labs = listLabs().filter((lab) => names.includes(lab.name))
    const ended = (await Promise.all(labs.map(async (lab) => objectsOfLab(lab, await workloadsOfLab(lab.name))))).flat()
    if (!announceEnd(context, context.options["dry-run"], ended)) return
    const progress = progressOf(context)
    const [only, ...others] = names
    if (only !== undefined && others.length === 0) await progress.track(takeApart(only, progress.step))
    else await progress.track(labsDown(names, progress.step))
    if (context.settings.json) context.writeJson({ down: names })
    else if (names.length > 1) context.notice(`labs ${names.join(", ")} are down`)
    else if (only !== undefined) context.notice(`lab ${only} is down`)
    else if (!ofRun) context.notice("no lab is up")
  },
})

function objectsOfLab({ name, hosts }: LabView, workloads: readonly string[]): string[] {
  return [`lab ${name}`, ...hosts.map((host) => `host ${host.name}`), ...workloads.map((each) => `workload ${each}`)]
}
