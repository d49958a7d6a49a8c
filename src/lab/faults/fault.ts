/** Faults between the hosts or the workloads of a lab, and how commands change their list. Pure. */
import * as z from "zod"
import { nameSchema } from "../../model/names.ts"
import { formatDelay, formatDuration, formatRate } from "./values.ts"

/** The name of the switch. A link from a node to this name is the node's cable. */
export const SWITCH_NAME = "underlay"
/** The prefix of a link end that stands for all other workloads of a network. Such a link is a workload's interface. */
export const NETWORK_END_PREFIX = "network:"
/** The largest delay and loss of a link on which the nodes of a cluster can still rely. */
const CLUSTER_DELAY_MAX_MS = 100
const CLUSTER_LOSS_MAX_PERCENT = 10

/** The delay, loss and rate limit of a link, applied to each direction separately. A value of 0 means none. */
const impairmentSchema = z.strictObject({
  delayMs: z.number(),
  jitterMs: z.number(),
  lossPercent: z.number(),
  /** The rate limit in bits per second. */
  rateBits: z.number(),
})
export type Impairment = z.infer<typeof impairmentSchema>

export const NO_IMPAIRMENT: Impairment = { delayMs: 0, jitterMs: 0, lossPercent: 0, rateBits: 0 }

const lastingFaultSchema = impairmentSchema.extend({
  /** The command that sets the fault: `link set`, `link down` or `partition`. Only `link set` has an impairment. */
  kind: z.enum(["link", "down", "partition"]),
  /**
   * What the fault separates. The outside host counts as a node, as does the switch at the end of a cable that is down.
   */
  of: z.enum(["nodes", "workloads"]),
  /** The groups of names that the fault separates. A link has two groups with one name each. */
  groups: z.array(z.array(nameSchema.or(z.string().startsWith(NETWORK_END_PREFIX)))),
  /** True if the fault applies only to frames from the first group to the second. */
  oneWay: z.boolean(),
  source: z.enum(["file", "command"]),
  /** The only network on which a fault between workloads applies. */
  network: z.string().optional(),
  /** Set on a `down` fault whose workloads' interfaces on `network` have no carrier. */
  noCarrier: z.literal(true).optional(),
})

export const faultSchema = lastingFaultSchema.extend({
  durationMs: z.number().optional(),
  /** The end of a fault with a duration, once it has begun. */
  until: z.iso.datetime().optional(),
  /** The faults that this fault has replaced, which come back when it ends. */
  replaced: z.array(lastingFaultSchema).optional(),
})
export type Fault = z.infer<typeof faultSchema>

export interface FaultView extends Fault {
  inForce: boolean
  /** The reason why the fault is not in force; null if it is in force. */
  problem: string | null
  /** The time until the fault ends. It is left out for a fault without a duration. */
  remainingMs?: number | undefined
}

export function newFault(fault: Pick<Fault, "kind" | "of" | "groups" | "source"> & Partial<Fault>): Fault {
  return { ...NO_IMPAIRMENT, oneWay: false, ...fault }
}

export function isImpaired({ delayMs, lossPercent, rateBits }: Impairment): boolean {
  return delayMs > 0 || lossPercent > 0 || rateBits > 0
}

export function dropsAll({ kind, lossPercent }: Fault): boolean {
  return kind !== "link" || lossPercent === 100
}

export function obstructsCluster(fault: Fault): boolean {
  const isPoor = fault.delayMs + fault.jitterMs > CLUSTER_DELAY_MAX_MS || fault.lossPercent > CLUSTER_LOSS_MAX_PERCENT
  return fault.of === "nodes" && (dropsAll(fault) || isPoor)
}

/** The host of a fault that sets a cable down; null for other faults. */
export function unpluggedHost({ of, groups }: Fault): string | null {
  return of === "nodes" && groups[1]![0] === SWITCH_NAME ? groups[0]![0]! : null
}

/** Returns each pair of sender and receiver that the fault applies to. */
export function directionsOf({ groups, oneWay }: Fault): [from: string, to: string][] {
  const senders = oneWay ? groups.slice(0, 1) : groups
  return senders.flatMap((group) => {
    const receivers = groups.filter((other) => other !== group).flat()
    return group.flatMap((from) => receivers.map((to): [string, string] => [from, to]))
  })
}

/** Whether the fault applies to frames between `a` and `b` in either direction, on `network` or else on any network. */
export function separates(fault: Fault, a: string, b: string, network?: string): boolean {
  if (network !== undefined && !appliesOn(fault, network)) return false
  const { groups } = withEnds(fault, [a, b])
  const [one, other] = [a, b].map((name) => groups.find((group) => group.includes(name)))
  return one !== undefined && other !== undefined && one !== other
}

export function appliesOn(fault: Fault, network: string): boolean {
  return fault.network === undefined || fault.network === network
}

export function isNetworkEnd(name: string): boolean {
  return name.startsWith(NETWORK_END_PREFIX)
}

/** The hosts or workloads that the fault names. */
export function endsOf({ groups }: Pick<Fault, "groups">): string[] {
  return groups.flat().filter((name) => !isNetworkEnd(name))
}

/** Replaces a `network:NAME` end of the fault by the other workloads of that network. */
export function withEnds(fault: Fault, ofNetwork: readonly string[]): Fault {
  if (!fault.groups.flat().some(isNetworkEnd)) return fault
  const others = ofNetwork.filter((name) => !endsOf(fault).includes(name))
  return { ...fault, groups: fault.groups.map((group) => (group.some(isNetworkEnd) ? others : group)) }
}

/**
 * Returns `faults` without those that the fault `next` replaces: the same directions of the same link and kind, or an
 * equal partition. If `next` names no network, it also replaces such faults on single networks.
 */
export function without(faults: readonly Fault[], next: Fault): Fault[] {
  return faults.flatMap((fault) => {
    if (!overlaps(next, fault)) return [fault]
    if (!next.oneWay || fault.oneWay) return []
    const rest = { groups: next.groups.toReversed(), oneWay: true }
    const replaced = fault.replaced && replacedBy(fault.replaced, { ...fault, ...rest })
    return [{ ...fault, ...rest, ...(replaced && { replaced }) }]
  })
}

/** Returns the faults, or single directions of them, that `next` replaces. `without` removes exactly these. */
export function replacedBy(faults: readonly Fault[], next: Fault): Fault[] {
  const part = next.oneWay ? { groups: next.groups, oneWay: true } : {}
  return faults.filter((fault) => overlaps(next, fault)).map((fault) => ({ ...fault, ...part }))
}

function overlaps(next: Fault, fault: Fault): boolean {
  const isOpposite = next.oneWay && fault.oneWay && fault.groups[0]![0] !== next.groups[0]![0]
  return !isOpposite && isSameKindAndEnds({ ...next, network: next.network ?? fault.network }, fault)
}

export function isSameKindAndEnds(one: Fault, other: Fault): boolean {
  const key = ({ kind, groups }: Fault) => `${kind} ${groups.map((group) => group.toSorted().join("+")).sort()}`
  return key(one) === key(other) && one.network === other.network
}

/**
 * Returns `faults` with `next` in place of the faults that it replaces. A link fault without delay, loss or rate limit
 * removes those faults and is not added itself.
 */
export function withFault(faults: readonly Fault[], next: Fault): Fault[] {
  return next.kind === "link" && !isImpaired(next) ? without(faults, next) : [...without(faults, next), next]
}

/** Formats a fault's ends: `n1 and n2`, `n1 to n2`, `a,b | c`, `r1 and r2 on wire`, `r1 and network lan`. */
export function endsText({ kind, groups, oneWay, network }: Fault): string {
  const ends = groups.map((group) => group.join()).join(kind === "partition" ? " | " : oneWay ? " to " : " and ")
  if (groups.flat().some(isNetworkEnd)) return ends.replace(NETWORK_END_PREFIX, "network ")
  return network === undefined ? ends : `${ends} on ${network}`
}

/** Formats a fault's effect: `delay 20ms, loss 1%`, `down`, `no carrier`, `partition`. */
export function effectText(fault: Fault): string {
  if (fault.noCarrier) return "no carrier"
  if (fault.kind !== "link") return fault.kind
  return valueTexts(fault).join(", ") || "no delay, loss or rate limit"
}

export function faultText(fault: Fault): string {
  return `${endsText(fault)}: ${effectText(fault)}`
}

/** Formats a fault with its remaining time and, if it is not in force, the reason. */
export function faultViewText(fault: FaultView): string {
  const text = faultText(fault) + timeLeftText(fault)
  return fault.inForce ? text : `${text}: not in force: ${fault.problem}`
}

/** Formats the remaining time as `, 1m30s left`. The text is empty for a fault without a duration. */
export function timeLeftText({ remainingMs }: Pick<FaultView, "remainingMs">): string {
  return remainingMs === undefined ? "" : `, ${formatDuration(Math.ceil(remainingMs / 1_000) * 1_000)} left`
}

/** The command line that sets the fault. */
export function faultCommand(lab: string, fault: Fault): string {
  const verb = { link: "link set", down: "link down", partition: "partition" }[fault.kind]
  const options = [
    ...valueTexts(fault),
    ...(fault.oneWay ? ["one-way"] : []),
    ...(fault.noCarrier ? ["carrier"] : []),
    ...(fault.durationMs === undefined ? [] : [`duration ${formatDuration(fault.durationMs)}`]),
  ]
  return ["ovl lab", verb, linkWords(lab, fault), ...options.map((option) => `--${option}`)].join(" ")
}

function linkWords(lab: string, { groups, network }: Fault): string {
  const needsOption = network !== undefined && !groups.flat().some(isNetworkEnd)
  return `--name ${lab} ${groups.join(" ")}${needsOption ? ` --network ${network}` : ""}`
}

export function endingCommand(lab: string, fault: Fault): string {
  if (fault.kind === "partition") return `ovl lab heal --name ${lab}`
  const ends = linkWords(lab, fault)
  return fault.kind === "down"
    ? `ovl lab link up ${ends}`
    : `ovl lab link set ${ends} --delay 0${fault.oneWay ? " --one-way" : ""}`
}

function valueTexts({ delayMs, jitterMs, lossPercent, rateBits }: Impairment): string[] {
  return [
    ...(delayMs > 0 ? [`delay ${formatDelay(delayMs)}`] : []),
    ...(jitterMs > 0 ? [`jitter ${formatDelay(jitterMs)}`] : []),
    ...(lossPercent > 0 ? [`loss ${lossPercent}%`] : []),
    ...(rateBits > 0 ? [`rate ${formatRate(rateBits)}`] : []),
  ]
}
