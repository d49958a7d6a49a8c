/** Resolves a workload's `ready`, `ready-timeout` and `after`. */
import { durationMs } from "../../base/duration.ts"
import { PORT_MAX } from "../../base/limits.ts"
import type { MistakeReport } from "../../model/file/file-error.ts"
import type { Path } from "../../model/file/yaml-source.ts"
import { WORKLOAD_READY_DEFAULT_MS, WORKLOAD_READY_MAX_MS } from "../limits.ts"
import { findCircle } from "../start-order.ts"
import { hasCommand, type LabWorkload, type ReadyCondition, runsPrograms } from "../topology.ts"
import { commandOf } from "./resolve-startup.ts"
import { unknownName } from "./resolve-underlay.ts"
import type { WorkloadEntry } from "./schema.ts"

const PORT = /^(-?\d+)(?:\/(tcp|udp))?$/
/** Matches other ways to write a port, such as `tcp:80`, `tcp/80`, `port 80` and `localhost:80`. */
const MISSPELT_PORT = /^(?:(?:tcp|udp|port)[ /]|[\w./:-]*:)(\d+)$/

export function withReadiness(workload: LabWorkload, entry: WorkloadEntry, report: MistakeReport): LabWorkload {
  const path = ["workloads", workload.name]
  const after = [entry.after ?? []].flat()
  const timeoutMs = timeoutOf([...path, "ready-timeout"], entry, report)
  const condition = entry.ready === undefined ? null : conditionOf([...path, "ready"], entry.ready, workload, report)
  return { ...workload, ...(after.length > 0 && { after }), ...(condition && { ready: { condition, timeoutMs } }) }
}

function conditionOf(
  path: Path,
  given: NonNullable<WorkloadEntry["ready"]>,
  workload: LabWorkload,
  report: MistakeReport,
): ReadyCondition | null {
  if (Array.isArray(given)) return { kind: "command", command: commandOf(path, given, report) }
  const refuse = (why: string) => {
    report.add(path, why)
    return null
  }
  const text = String(given).trim()
  if (text === "exited") {
    if (!hasCommand(workload)) return refuse("nothing exits: add a command or an image")
    const isEndless = workload.restart === "always" || workload.restart === "unless-stopped"
    return isEndless ? refuse("its restart policy keeps it running: write `restart: on-failure`") : { kind: "exited" }
  }
  if (/^https?:\/\/\S+$/.test(text)) return refuse(`a URL needs a command: write \`ready: curl -fsS '${text}'\``)
  const meant = MISSPELT_PORT.exec(text)?.[1]
  if (meant) return refuse(`for a port, write \`ready: ${meant}${text.startsWith("udp") ? "/udp" : ""}\``)
  const [, digits, protocol] = PORT.exec(text) ?? []
  if (digits === undefined) return { kind: "command", command: commandOf(path, text, report) }
  const port = Number(digits)
  if (port < 1 || port > PORT_MAX) return refuse(`a port must be from 1 to ${PORT_MAX}`)
  if (!runsPrograms(workload)) return refuse("nothing listens: add a command or an image")
  return { kind: "port", port, protocol: protocol === "udp" ? "udp" : "tcp" }
}

function timeoutOf(path: Path, { ready, "ready-timeout": given }: WorkloadEntry, report: MistakeReport): number {
  if (given === undefined) return WORKLOAD_READY_DEFAULT_MS
  const ms = durationMs(String(given)) ?? 0
  if (ready === undefined) report.addForKey(path, "nothing to wait for: add `ready`")
  else if (ms <= 0 || ms > WORKLOAD_READY_MAX_MS)
    report.add(path, `${given} is not a duration above 0 and of at most 1h, such as 2m`)
  return ms
}

/** Reports the unknown names in `after`, and workloads that wait for each other. */
export function checkStartOrder(workloads: readonly LabWorkload[], report: MistakeReport): void {
  const names = workloads.map(({ name }) => name)
  for (const { name, after = [] } of workloads)
    for (const unknown of after.filter((other) => !names.includes(other))) {
      const others = names.filter((other) => other !== name)
      report.add(["workloads", name, "after"], unknownName(unknown, "workload", others))
    }
  const circle = findCircle(workloads)
  if (circle) report.add(["workloads", circle[0]!, "after"], `${circle[0]} waits for itself: ${circle.join(" after ")}`)
}
