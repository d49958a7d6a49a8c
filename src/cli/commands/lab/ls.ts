import type { LabView } from "../../../lab/list.ts"
import { defineCommand } from "../../command.ts"
import { LAB_OPTIONS } from "../../lab/options.ts"
import { type Columns, table } from "../../render/text.ts"

export const labLs = defineCommand({
  path: ["lab", "ls"],
  task: "Labs on this machine",
  summary: "List your labs, with their hosts and faults",
  details: "With --json, it also lists the workloads, and the addresses of hosts and workloads.",
  examples: [
    { what: "Labs and their hosts", line: "ovl lab ls" },
    { what: "Names only", line: "ovl lab ls -q" },
  ],
  options: { name: { ...LAB_OPTIONS.name, variable: "OVL_LAB_LS_NAME", description: "Only this lab" } },
  async run(context) {
    const { listLabs, resolveLabName } = await import("../../../lab/list.ts")
    const only = context.options.name && resolveLabName(context.options.name)
    const labs = listLabs().filter(({ name }) => !only || name === only)
    const faults = await faultTable(labs)
    context.writeResult(context.settings.json ? await withWorkloads(labs) : labs, () => {
      if (context.settings.quiet) return labs.map((lab) => `${lab.name}\n`).join("")
      return labTable(labs) + faults
    })
    if (!context.settings.json && labs.some(({ faults }) => faults.some(({ inForce }) => !inForce)))
      context.notice("hint: `ovl lab up FILE` restores the faults that are not in force")
  },
})

async function withWorkloads(labs: readonly LabView[]) {
  const { listWorkloads } = await import("../../../lab/workload/list.ts")
  const { LabPaths } = await import("../../../lab/paths.ts")
  return Promise.all(labs.map(async (lab) => ({ ...lab, workloads: await listWorkloads(new LabPaths(lab.name)) })))
}

export function labTable(labs: readonly Pick<LabView, "name" | "hosts">[]): string {
  const rows = labs.flatMap((lab) => {
    // A lab whose `up` was interrupted early has no hosts yet.
    const hosts: LabView["hosts"] = lab.hosts.length > 0 ? lab.hosts : [{ name: "-", daemon: null }]
    return hosts.map((host) => ({ lab: lab.name, ...host }))
  })
  return table<(typeof rows)[number]>(
    {
      LAB: (row) => row.lab,
      HOST: (row) => row.name,
      DAEMON: (row) => (row.power === "off" ? "powered off" : row.daemon),
      SITE: rows.some((row) => row.site) && (({ site, name }) => (site === name ? `${site} (router)` : site)),
    },
    rows,
  )
}

async function faultTable(labs: readonly LabView[]): Promise<string> {
  const rows = labs.flatMap(({ name, faults }) => faults.map((fault) => ({ lab: name, ...fault })))
  if (rows.length === 0) return ""
  const { effectText, endsText, timeLeftText } = await import("../../../lab/faults/fault.ts")
  const columns: Columns<(typeof rows)[number]> = {
    LAB: (row) => row.lab,
    BETWEEN: endsText,
    FAULT: effectText,
    "SET BY": (row) => row.source,
    STATE: (row) => (row.inForce ? "in force" : `not in force: ${row.problem}`) + timeLeftText(row),
  }
  return `\n${table(columns, rows)}`
}
