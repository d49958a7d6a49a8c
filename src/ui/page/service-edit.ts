/** The form that edits a service: its fields, and the update that their values stand for. */
import { durationMs, durationText } from "../../base/duration.ts"
import { publishOption } from "../../model/ports/port-mapping-text.ts"
import type { ServiceUpdate, ServiceView } from "../../model/services/service.ts"
import { formatServicePort, vipsOf } from "../../model/services/settings.ts"
import { refusal } from "./api.ts"
import { commandLine } from "./command-line.ts"
import { type FieldSpec, wordsOf } from "./form.tsx"
import { clientsText } from "./publish-from.ts"

/** Texts by the name of their option of `ovl service update`. */
type Values = Partial<Record<string, string>>

/** The value that an emptied field stands for, which resets its option. */
const RESETS: Values = { "check-port": "0", "check-host": "none", "check-timeout": "0s", "check-failures": "1" }
/** The options that the daemon resets when a service gets one of these checks. */
const UNUSED_BY_CHECK = new Map([
  ["tcp", ["check-host"]],
  ["none", Object.keys(RESETS)],
])

/** Returns the fields by the name of their option, with the service's present settings. */
export function serviceFields(service: ServiceView): Record<string, FieldSpec> {
  const { ports, publish, checkPort, checkHost, checkTimeoutMs, checkFailures, affinity, prefer } = service
  const timeout = checkTimeoutMs === undefined ? "" : durationText(checkTimeoutMs)
  return {
    port: { label: "Ports", initial: ports.map(formatServicePort).join(", "), required: true },
    // A published port must lead to a port of the service, so the two can only change together.
    ...(publish.length > 0 && {
      publish: { label: "Published ports", initial: publish.map(publishOption).join(", ") },
    }),
    select: { label: "Selector", initial: service.select, required: true },
    vip: { label: "Address", initial: vipsOf(service).join(", "), required: true },
    check: { label: "Health check", initial: service.check, placeholder: "tcp, http:/PATH, none", required: true },
    interval: { label: "Check interval", initial: durationText(service.intervalMs), required: true },
    "check-timeout": { label: "Check timeout", initial: timeout, placeholder: "the interval" },
    "check-failures": { label: "Failures in a row", initial: checkFailures?.toString(), placeholder: "1" },
    "check-port": { label: "Check port", initial: checkPort?.toString(), placeholder: "first TCP target" },
    "check-host": { label: "Check host", initial: checkHost, placeholder: "member's address" },
    affinity: { label: "Affinity", options: { none: "none", client: "client" }, initial: affinity ?? "none" },
    prefer: { label: "Prefer", options: { none: "none", local: "local" }, initial: prefer ?? "none" },
    "keep-connections": { label: "Members that a new selector drops keep their connections", kind: "checkbox" },
  }
}

/** Returns the values that the user has changed. The other settings keep what somebody else may have set meanwhile. */
export function changedValues(service: ServiceView, values: Values): Values {
  const changed: Values = {}
  for (const [option, { initial = "" }] of Object.entries(serviceFields(service))) {
    const value = values[option] ?? initial
    if (value !== initial) changed[option] = value || (RESETS[option] ?? "")
  }
  if (changed.select === undefined) delete changed["keep-connections"]
  return changed
}

export function updateCommand(title: string, changed: Values): string {
  const [port, vip, publish] = [changed.port, changed.vip, changed.publish].map(listIn)
  const flags = { unpublish: publish?.length === 0, "keep-connections": "keep-connections" in changed }
  return commandLine("ovl service update", [title], { ...changed, port, vip, publish, ...flags })
}

/** Returns the body of the update. Throws a refusal for a text that the body cannot hold; the daemon checks the rest. */
export function updateRequest(changed: Values): ServiceUpdate {
  const [vip, vip6, ...surplus] = listIn(changed.vip) ?? []
  if (changed.vip !== undefined && vip === undefined) throw refusal("A service needs an address.")
  if (surplus.length > 0) throw refusal("A service has at most two addresses.", "Give one of each family.")
  return {
    ports: listIn(changed.port),
    publish: listIn(changed.publish),
    vip,
    vip6,
    select: changed.select,
    check: changed.check,
    intervalMs: durationIn(changed.interval),
    checkTimeoutMs: durationIn(changed["check-timeout"]),
    checkFailures: numberIn(changed["check-failures"]),
    checkPort: numberIn(changed["check-port"]),
    checkHost: changed["check-host"],
    affinity: changed.affinity as ServiceUpdate["affinity"],
    prefer: changed.prefer as ServiceUpdate["prefer"],
    keepConnections: "keep-connections" in changed || undefined,
  }
}

export function updateEffect(service: ServiceView, changed: Values): string {
  const { origin, publishFrom = [] } = service
  const fields = serviceFields(service)
  const labelsOf = (options: string[]) => options.map((option) => fields[option]!.label).join(", ")
  const settings = Object.keys(changed).filter((option) => option !== "keep-connections")
  const unused = (UNUSED_BY_CHECK.get(changed.check ?? "") ?? []).filter((option) => fields[option]!.initial)
  const dropped = "keep-connections" in changed ? "stay open" : "are reset"
  const effects = [
    `This changes: ${labelsOf(settings)}.`,
    unused.length > 0 && `The check ${changed.check} resets: ${labelsOf(unused)}.`,
    (changed.select || changed.port || changed.check) &&
      "A new selector, target or check takes effect when the members have been checked.",
    changed.select && `Connections to the members that the selector drops ${dropped}.`,
    changed.vip && "An address that is replaced no longer answers.",
    changed.publish === "" && "No port stays published.",
    changed.publish &&
      `${clientsText(publishFrom, "a node")} can connect by ${changed.publish}. Only an administrator may open a new port of the nodes.`,
    origin && `The next \`ovl apply\` of ${origin} restores the settings of that file.`,
  ]
  return effects.filter(Boolean).join(" ")
}

function listIn(text: string | undefined): string[] | undefined {
  return text === undefined ? undefined : wordsOf(text)
}

function durationIn(text: string | undefined): number | undefined {
  const ms = text === undefined ? undefined : durationMs(text)
  if (ms === null) throw refusal(`"${text}" is not a duration.`, "Write a number with its unit, such as 500ms or 2s.")
  return ms
}

function numberIn(text: string | undefined): number | undefined {
  if (text === undefined) return undefined
  if (!/^\d+$/.test(text)) throw refusal(`"${text}" is not a whole number.`)
  return Number(text)
}
