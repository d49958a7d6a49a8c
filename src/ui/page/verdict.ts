/** The health of the application in a few words, for the top bar and the first screen. */
import { listOf } from "../../base/name-list.ts"
import { mentions } from "./causes.ts"
import type { View } from "./cluster.ts"
import { countOf, type Level } from "./parts.tsx"

const NAMES_MAX = 4

/** It is `ok` only when all is known, and nothing is wrong. */
export function verdictOf(view: View): { level: Level; text: string } {
  const { cluster, connected, causes, services, registry, workloads } = view
  const down = services.filter(({ state }) => state === "down").length
  const errors = causes.filter(({ level }) => level === "error").length
  const warnings = causes.filter(({ level }) => level === "warning").length
  if (!connected) return { level: "warning", text: "reconnecting" }
  if (down > 0) return { level: "bad", text: `${countOf(down, "service")} down` }
  if (errors > 0) return { level: "bad", text: countOf(errors, "problem") }
  if (warnings > 0) return { level: "warning", text: countOf(warnings, "warning") }
  if (unknownsOf(view).length > 0) return { level: "warning", text: "Partly unknown" }
  if (!registry.value || !workloads.value) return { level: "idle", text: "Checking" }
  // The workloads and services of other tenants are not loaded.
  return { level: "ok", text: cluster.tenants.length > 1 ? `All is well in ${cluster.tenant}` : "All is well" }
}

/** What the page has asked for in vain, as sentences. A failed node is a problem, and stands for what it does not answer. */
export function unknownsOf({ cluster: { nodes }, connected, activity, registry, workloads }: View): string[] {
  if (!connected) return []
  const silent = nodes.flatMap(({ name, state }) =>
    state === "alive" && activity.hosts.get(name)?.failure ? name : [],
  )
  const absent = [...silent, ...nodes.flatMap(({ name, state }) => (state === "alive" ? [] : name))]
  const unlisted = workloads.value?.problems.find((problem) => !absent.some((name) => mentions(problem, name)))
  return [
    silent.length > 0 && `No report from ${listOf(silent, NAMES_MAX)}.`,
    workloads.failure && `The status of workloads is not known: ${workloads.failure.message}`,
    unlisted && `Not all workloads are listed: ${unlisted.message}`,
    registry.failure && `The services of the registry are not known: ${registry.failure.message}`,
  ].flatMap((sentence) => sentence || [])
}
