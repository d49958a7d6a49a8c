/** Faults between the hosts or the workloads of a lab, and how commands change their list. Pure. */
import * as z from "zod"
import { nameSchema } from "../../model/names.ts"
import { formatDelay, formatRate } from "./values.ts"

/** The second end of a link that is a node's cable. */
export const SWITCH_NAME = "underlay"
/** Beyond these, the nodes of a cluster cannot rely on a link. */
const CLUSTER_DELAY_MAX_MS = 100
const CLUSTER_LOSS_MAX_PERCENT = 10

/** Applies to each direction by itself. 0: none. */
const impairmentSchema = z.strictObject({
  delayMs: z.number(),
  jitterMs: z.number(),
  lossPercent: z.number(),
  /** Bits per second. */
  rateBits: z.number(),
})
export type Impairment = z.infer<typeof impairmentSchema>

export const NO_IMPAIRMENT: Impairment = { delayMs: 0, jitterMs: 0, lossPercent: 0, rateBits: 0 }

export const faultSchema = impairmentSchema.extend({
  /** The command that sets it: `link set`, `link down` or `partition`. Only the first has an impairment. */
  kind: z.enum(["link", "down", "partition"]),
  /** The outside host counts as a node, and so does the switch as the second end of a link that is down. */
  of: z.enum(["nodes", "workloads"]),
  /** A link has two groups with one name each. */
  groups: z.array(z.array(nameSchema)),
  /** Only from the first group to the second. */
  oneWay: z.boolean(),
  source: z.enum(["file", "command"]),
})
export type Fault = z.infer<typeof faultSchema>

export interface FaultView extends Fault {
  inForce: boolean
  /** Why it is not in force; null if it is. */
  problem: string | null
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

/** Each sender and receiver that the fault separates. */
export function directionsOf({ groups, oneWay }: Fault): [from: string, to: string][] {
  const senders = oneWay ? groups.slice(0, 1) : groups
  return senders.flatMap((group) => {
    const receivers = groups.filter((other) => other !== group).flat()
    return group.flatMap((from) => receivers.map((to): [string, string] => [from, to]))
  })
}

/** Whether the fault applies to frames from `a` to `b`, or to those back. */
export function separates({ groups }: Fault, a: string, b: string): boolean {
  const [one, other] = [a, b].map((name) => groups.find((group) => group.includes(name)))
  return one !== undefined && other !== undefined && one !== other
}

/** The list without what `next` replaces: the directions that it names of a link of its kind, or an equal partition. */
export function without(faults: readonly Fault[], next: Fault): Fault[] {
  return faults.flatMap((fault) => {
    if (!isSameKindAndEnds(fault, next)) return [fault]
    const isSameDirection = fault.groups[0]![0] === next.groups[0]![0]
    if (!next.oneWay || (fault.oneWay && isSameDirection)) return []
    return [{ ...fault, groups: next.groups.toReversed(), oneWay: true }]
  })
}

export function isSameKindAndEnds(one: Fault, other: Fault): boolean {
  const key = ({ kind, groups }: Fault) => `${kind} ${groups.map((group) => group.toSorted().join("+")).sort()}`
  return key(one) === key(other)
}

/** A link without an impairment only removes. */
export function withFault(faults: readonly Fault[], next: Fault): Fault[] {
  return next.kind === "link" && !isImpaired(next) ? without(faults, next) : [...without(faults, next), next]
}

/** `lab up` restores the faults of the file, and keeps those of `link set` and `partition`. */
export function faultsAfterUp(ofFile: readonly Fault[], current: readonly Fault[]): Fault[] {
  return current.filter(({ source, kind }) => source === "command" && kind !== "down").reduce(withFault, [...ofFile])
}

/** `n1 and n2`, `n1 to n2`, `a,b | c`. */
export function endsText({ kind, groups, oneWay }: Fault): string {
  return groups.map((group) => group.join()).join(kind === "partition" ? " | " : oneWay ? " to " : " and ")
}

/** `delay 20ms, loss 1%`, `down`, `partition`. */
export function effectText(fault: Fault): string {
  if (fault.kind !== "link") return fault.kind
  return valueTexts(fault).join(", ") || "no delay, loss or rate limit"
}

export function faultText(fault: Fault): string {
  return `${endsText(fault)}: ${effectText(fault)}`
}

/** Says too if the fault is not in force. */
export function faultViewText(fault: FaultView): string {
  return fault.inForce ? faultText(fault) : `${faultText(fault)}: not in force: ${fault.problem}`
}

/** The command line that sets the fault. */
export function faultCommand(lab: string, fault: Fault): string {
  const verb = { link: "link set", down: "link down", partition: "partition" }[fault.kind]
  const options = [...valueTexts(fault), ...(fault.oneWay ? ["one-way"] : [])].map((option) => `--${option}`)
  return ["ovl lab", verb, `--name ${lab}`, ...fault.groups.map((group) => group.join()), ...options].join(" ")
}

export function endingCommand(lab: string, fault: Fault): string {
  if (fault.kind === "partition") return `ovl lab heal --name ${lab}`
  const ends = `--name ${lab} ${fault.groups.join(" ")}`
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
