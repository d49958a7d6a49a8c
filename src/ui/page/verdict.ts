/** The health of the application in a few words, for the top bar and the first screen. */
import { listOf } from "../../base/name-list.ts"
import { concerns } from "../../model/nodes/problem-causes.ts"
import type { View } from "./cluster.ts"
import { countOf, type Level } from "./parts.tsx"

const NAMES_MAX = 4

/** Returns the overall health. It is `ok` only when everything is known and nothing is wrong. */
export function verdictOf(view: View): { level: Level; text: string } {
  const { cluster, connected, causes, services, registry, workloads, flowReports } = view
  const down = services.filter(({ state }) => state === "down").length
  const errors = causes.filter(({ level }) => level === "error").length
  const warnings = causes.filter(({ level }) => level === "warning").length
  if (!connected) return { level: "warning", text: "reconnecting" }
  if (down > 0) return { level: "bad", text: `${countOf(down, "service")} down` }
  if (errors > 0) return { level: "bad", text: countOf(errors, "problem") }
  if (warnings > 0) return { level: "warning", text: countOf(warnings, "warning") }
  if (unknownsOf(view).length > 0) return { level: "warning", text: "Partly unknown" }
  if (!registry.value || !workloads.value || !flowReports.value) return { level: "idle", text: "Checking" }
  if (cluster.networks.length + services.length === 0) return { level: "ok", text: "No network yet" }
  // The text names the tenant, because the workloads and services of other tenants are not loaded.
  return { level: "ok", text: cluster.tenants.length > 1 ? `All is well in ${cluster.tenant}` : "All is well" }
}

/**
 * Returns a sentence for each thing that the page could not find out. Failed nodes are left out, because each is
 * already reported as a problem.
 */
export function unknownsOf(view: View): string[] {
  const { cluster, connected, activity, registry, workloads, flowReports } = view
  const { nodes } = cluster
  if (!connected) return []
  const silent = nodes.flatMap(({ name, state }) =>
    state === "alive" && activity.hosts.get(name)?.failure ? name : [],
  )
  const absent = [...silent, ...nodes.flatMap(({ name, state }) => (state === "alive" ? [] : name))]
  const unlisted = workloads.value?.problems.find((problem) => !absent.some((name) => concerns(problem, name)))
  return [
    silent.length > 0 && `No report from ${listOf(silent, NAMES_MAX)}.`,
    workloads.failure && `The status of workloads is not known: ${workloads.failure.message}`,
    unlisted && `Not all workloads are listed: ${unlisted.message}`,
    registry.failure && `The services of the registry are not known: ${registry.failure.message}`,
    flowReports.failure && `The recorded flows are not known: ${flowReports.failure.message}`,
  ].flatMap((sentence) => sentence || [])
}
