/** Resolves `underlay.links` and `underlay.partitions` of a lab file. */
import { directionsOf, type Fault, type Impairment, isImpaired, isNetworkEnd, newFault } from "../faults/fault.ts"
import { type LabNames, networkNamed, resolveCarrier, resolveEnds } from "../faults/links.ts"
import { checkLimits, checkSharedNetwork, checkVisible, kindOfEnds } from "../faults/ends.ts"
import { checkJitter, parseDuration, parseValue, type ValueName } from "../faults/values.ts"
import { sitesOfHosts } from "../sites/reach.ts"
import { networksByWorkloadOf, type Topology } from "../topology.ts"
import { type MistakeReport, UniqueValues } from "../../model/file/file-error.ts"
import { unknownName } from "./resolve-underlay.ts"
import type { LabFile } from "./schema.ts"
import type { Path } from "../../model/file/yaml-source.ts"

type LinkEntry = NonNullable<NonNullable<LabFile["underlay"]>["links"]>[number]
type LabObjects = Pick<Topology, "hosts" | "sites" | "outside" | "workloads">

export function resolveFaults(
  file: LabFile,
  objects: LabObjects,
  report: MistakeReport,
): Pick<Topology, "cuts" | "faults"> {
  const { links = [], partitions = [] } = file.underlay ?? {}
  const directions = new UniqueValues()
  const all = [
    ...links.flatMap((entry, at) => resolveLink(entry, ["underlay", "links", at], objects, directions, report)),
    ...partitions.flatMap((entry, at) => {
      const { groups, network } = entry
      const duration = durationOf(entry, ["underlay", "partitions", at], report)
      const path = ["underlay", "partitions", at, "groups"]
      const known = groups.flatMap((group, g) =>
        group.map((name, n) => isKnown(name, [...path, g, n], objects, report)),
      )
      return known.includes(false)
        ? []
        : (report.validate(path, () => faultOf({ kind: "partition", groups, network, ...duration }, objects)) ?? [])
    }),
  ]
  report.validate(["underlay"], () => checkLimits(all, networksByWorkloadOf(objects)))
  const cuts = all.filter(({ kind, of, durationMs }) => kind === "down" && of === "nodes" && durationMs === undefined)
  const faults = all.filter((fault) => !cuts.includes(fault))
  return { cuts: cuts.map(({ groups }) => groups.flat() as [string, string]), ...(faults.length > 0 && { faults }) }
}

function resolveLink(
  entry: LinkEntry,
  path: Path,
  objects: LabObjects,
  seen: UniqueValues,
  report: MistakeReport,
): Fault[] {
  const { between, network, carrier, state, "one-way": oneWay = false } = entry
  const [a, b] = between
  const ends = [...path, "between"]
  const impairment = impairmentOf(entry, path, report)
  const duration = durationOf(entry, path, report)
  const isEnd = (name: string, end: number) =>
    isNetworkEnd(name) ||
    namesOf(objects).findNetwork(name) !== undefined ||
    isKnown(name, [...ends, end], objects, report)
  if (between.map(isEnd).includes(false)) return []
  if (carrier === "down" && (oneWay || state === "up"))
    report.add([...path, "carrier"], "a link without a carrier is down in both directions")
  if (a === b) report.add([...ends, 1], `${b} is named twice: a link has two different ends`)
  const down =
    a === b
      ? null
      : report.validate(ends, () => faultOf({ kind: "down", groups: [[a], [b]], network, ...duration }, objects))
  if (down === null) return []
  const link: Fault = { ...down, ...impairment, kind: "link", oneWay }
  if (directionsOf(link).filter((names) => seen.claim(`${names} ${down.network}`, "") !== null).length > 0)
    report.add([...ends, 0], `the link of ${a} and ${b} is listed twice`)
  if (state === "down" && oneWay) return [{ ...down, kind: "link", oneWay, lossPercent: 100 }]
  const cut = () =>
    resolveCarrier(carrier === "down" ? { ...down, noCarrier: true } : down, networksByWorkloadOf(objects))
  const isDown = state === "down" || carrier === "down"
  return [(isDown && report.validate(ends, cut)) || [], isImpaired(link) ? link : []].flat()
}

function durationOf({ duration }: Pick<LinkEntry, "duration">, path: Path, report: MistakeReport) {
  if (duration === undefined) return {}
  return report.validate([...path, "duration"], () => ({ durationMs: parseDuration(String(duration)) }))
}

function namesOf(objects: LabObjects): LabNames {
  return {
    endNames: [...hostNames(objects), ...objects.workloads.map(({ name }) => name)],
    findNetwork: (text) =>
      networkNamed(
        objects.workloads.flatMap(({ networks }) => networks),
        text,
      ),
  }
}

function impairmentOf(entry: LinkEntry, path: Path, report: MistakeReport): Impairment | null {
  const value = (key: ValueName) =>
    entry[key] === undefined ? 0 : report.validate([...path, key], () => parseValue(key, String(entry[key])))
  const delayMs = value("delay")
  const jitterMs = value("jitter")
  const lossPercent = value("loss")
  const rateBits = value("rate")
  if (delayMs === null || jitterMs === null || lossPercent === null || rateBits === null) return null
  report.validate([...path, "jitter"], () => checkJitter(delayMs, jitterMs))
  return { delayMs, jitterMs, lossPercent, rateBits }
}

function hostNames({ hosts, sites = [], outside }: LabObjects): string[] {
  return [...hosts, ...sites, outside].map(({ name }) => name)
}

function isKnown(name: string, path: Path, objects: LabObjects, report: MistakeReport): boolean {
  const names = namesOf(objects).endNames
  if (!names.includes(name)) report.add(path, unknownName(name, "node or workload", names))
  return names.includes(name)
}

function faultOf(entry: Pick<Fault, "kind" | "groups" | "network" | "durationMs">, objects: LabObjects): Fault {
  const ends = resolveEnds(entry, namesOf(objects))
  const { network: _, ...rest } = entry
  const fault = newFault({ ...rest, ...ends, of: kindOfEnds(ends.groups, hostNames(objects)), source: "file" })
  checkSharedNetwork(fault, networksByWorkloadOf(objects))
  checkVisible(fault, sitesOfHosts(objects))
  return fault
}
