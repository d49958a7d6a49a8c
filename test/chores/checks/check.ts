/** A comparison of the real hosts with the model. */
import type { Model, Workload } from "../model.ts"
import type { Site } from "../site.ts"

export interface Problem {
  /** Two failures of one kind count as the same when a list is shrunk. */
  kind: string
  text: string
  /** Waiting cannot make it right. */
  isFinal?: boolean
}

/** Repeated until it finds nothing, or the time is over. */
export type Check = (site: Site, model: Model) => Problem[] | Promise<Problem[]>

/** Compares two sets of lines. */
export function differences(kind: string, where: string, expected: string[], found: string[]): Problem[] {
  const lacking = (lines: string[], others: string[]) => lines.filter((line) => !others.includes(line))
  const parts = [
    ...lacking(expected, found).map((line) => `missing "${line}"`),
    ...lacking(found, expected).map((line) => `unexpected "${line}"`),
  ]
  if (parts.length === 0 && found.length > expected.length) parts.push(`duplicates in "${found.join(", ")}"`)
  return parts.length === 0 ? [] : [{ kind, text: `${where}: ${parts.join(", ")}` }]
}

/** For this process: /proc/PID of the workload's command. */
export function processDirectory(site: Site, { host, name, kind }: Workload): string {
  const pid = kind === "container" ? site.docker(host)?.pidOf(name) : site.services(host).get(name)
  if (!pid) throw new Error(`the command of ${name} does not run on ${host}`)
  return site.node(host).machine.file(`/proc/${pid}`)
}

/** For this process: the network namespace of a live workload. */
export function namespaceOf(site: Site, workload: Workload): string {
  if (workload.kind !== "namespace") return `${processDirectory(site, workload)}/ns/net`
  return site.node(workload.host).machine.file(`/run/netns/${workload.name}`)
}
