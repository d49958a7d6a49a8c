/** Resolves `underlay.links` and `underlay.partitions` of a lab file. */
import { directionsOf, type Fault, type Impairment, isImpaired, newFault } from "../faults/fault.ts"
import { checkLimits, checkSharedNetwork, checkVisible, kindOfMembers } from "../faults/members.ts"
import { checkJitter, parseValue, type ValueName } from "../faults/values.ts"
import { sitesOfHosts } from "../sites/reach.ts"
import type { Topology } from "../topology.ts"
import { type MistakeReport, UniqueValues } from "../../model/file/file-error.ts"
import { unknownName } from "./resolve-underlay.ts"
import type { LabFile } from "./schema.ts"
import type { Path } from "../../model/file/yaml-source.ts"

type LinkEntry = NonNullable<NonNullable<LabFile["underlay"]>["links"]>[number]
type Members = Pick<Topology, "hosts" | "sites" | "outside" | "workloads">

export function resolveFaults(
  file: LabFile,
  members: Members,
  report: MistakeReport,
): Pick<Topology, "cuts" | "faults"> {
  const { links = [], partitions = [] } = file.underlay ?? {}
  const directions = new UniqueValues()
  const all = [
    ...links.flatMap((entry, at) => resolveLink(entry, ["underlay", "links", at], members, directions, report)),
    ...partitions.flatMap(({ groups }, at) => {
      const path = ["underlay", "partitions", at, "groups"]
      const known = groups.flatMap((group, g) =>
        group.map((name, n) => isKnown(name, [...path, g, n], members, report)),
      )
      return known.includes(false) ? [] : (report.validate(path, () => faultOf("partition", groups, members)) ?? [])
    }),
  ]
  report.validate(["underlay"], () => checkLimits(all))
  const cuts = all.filter(({ kind, of }) => kind === "down" && of === "nodes")
  const faults = all.filter((fault) => !cuts.includes(fault))
  return { cuts: cuts.map(({ groups }) => groups.flat() as [string, string]), ...(faults.length > 0 && { faults }) }
}

function resolveLink(
  entry: LinkEntry,
  path: Path,
  members: Members,
  seen: UniqueValues,
  report: MistakeReport,
): Fault[] {
  const { between, state, "one-way": oneWay = false } = entry
  const [a, b] = between
  const ends = [...path, "between"]
  const impairment = impairmentOf(entry, path, report)
  if (between.map((name, end) => isKnown(name, [...ends, end], members, report)).includes(false)) return []
  if (a === b) report.add([...ends, 1], `${b} is named twice: a link has two different ends`)
  const down = a === b ? null : report.validate(ends, () => faultOf("down", [[a], [b]], members))
  if (down === null) return []
  const link: Fault = { ...down, ...impairment, kind: "link", oneWay }
  if (directionsOf(link).filter((names) => seen.claim(names.join(), "") !== null).length > 0)
    report.add([...ends, 0], `the link of ${a} and ${b} is listed twice`)
  if (state === "down" && oneWay) return [{ ...down, kind: "link", oneWay, lossPercent: 100 }]
  return [...(state === "down" ? [down] : []), ...(isImpaired(link) ? [link] : [])]
}

function impairmentOf(entry: LinkEntry, path: Path, report: MistakeReport): Impairment | null {
  const value = (key: ValueName) =>
    entry[key] === undefined ? 0 : report.validate([...path, key], () => parseValue(key, String(entry[key])))
  const [delayMs, jitterMs, lossPercent, rateBits] = [value("delay"), value("jitter"), value("loss"), value("rate")]
  if (delayMs === null || jitterMs === null || lossPercent === null || rateBits === null) return null
  report.validate([...path, "jitter"], () => checkJitter(delayMs, jitterMs))
  return { delayMs, jitterMs, lossPercent, rateBits }
}

function hostNames({ hosts, sites = [], outside }: Members): string[] {
  return [...hosts, ...sites, outside].map(({ name }) => name)
}

function isKnown(name: string, path: Path, members: Members, report: MistakeReport): boolean {
  const names = [...hostNames(members), ...members.workloads.map((workload) => workload.name)]
  if (!names.includes(name)) report.add(path, unknownName(name, "node or workload", names))
  return names.includes(name)
}

function faultOf(kind: Fault["kind"], groups: string[][], members: Members): Fault {
  const fault = newFault({ kind, groups, of: kindOfMembers(groups, hostNames(members)), source: "file" })
  checkSharedNetwork(fault, new Map(members.workloads.map(({ name, networks }) => [name, networks])))
  checkVisible(fault, sitesOfHosts(members))
  return fault
}
