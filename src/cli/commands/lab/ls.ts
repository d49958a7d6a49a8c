import type { LabView } from "../../../lab/list.ts"
import { defineCommand } from "../../command.ts"
import { requireRootForLab } from "../../lab/options.ts"
import { table } from "../../render/text.ts"

export const labLs = defineCommand({
  path: ["lab", "ls"],
  aliases: [["lab", "list"]],
  task: "Labs on this machine",
  summary: "List the labs of this machine",
  examples: [
    { what: "Labs and their hosts", line: "ovl lab ls" },
    { what: "Names only", line: "ovl lab ls -q" },
  ],
  async run(context) {
    requireRootForLab(context.io, "ls")
    const { listLabs } = await import("../../../lab/list.ts")
    const labs = listLabs()
    context.writeResult(labs, () => {
      if (context.settings.quiet) return labs.map((lab) => `${lab.name}\n`).join("")
      return labTable(labs)
    })
  },
})

export function labTable(labs: readonly LabView[]): string {
  const rows = labs.flatMap((lab) => {
    // A lab whose `up` was interrupted early has no hosts yet.
    const hosts = lab.hosts.length > 0 ? lab.hosts : [{ name: "-", daemon: null }]
    return hosts.map((host) => ({ lab: lab.name, ...host }))
  })
  return table(
    [
      { title: "LAB", text: (row) => row.lab },
      { title: "HOST", text: (row) => row.name },
      { title: "DAEMON", text: (row) => (row.daemon === null ? "-" : String(row.daemon)) },
    ],
    rows,
  )
}
