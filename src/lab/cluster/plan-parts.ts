/**
 * Plans the changes of a lab's rules, routes and services. The lab changes only the parts that its file has, or had at
 * an earlier `lab up`. Pure.
 */
import { OvlError } from "../../base/errors.ts"
import { matchParts, PART_KINDS, type PartKind, PARTS } from "../../model/file/parts.ts"
import { commandIn } from "../../model/tenants/tenant.ts"
import { type LabState, mergeByName } from "../saved-state.ts"
import { ownName, tenantIn } from "../tenants.ts"
import type { Topology } from "../topology.ts"
import { LAB_PARTS, type ObservedPart, type ObservedParts, type PartCommand, type Stage } from "./parts.ts"

/**
 * A step that changes a rule, route or service. `tenant` is left out for `default`. The command uses the names within
 * that tenant.
 */
export interface PartStep extends PartCommand {
  do: "part"
  stage: Stage
  tenant?: string
}

export interface LabChange {
  before: LabState | null
  wanted: Topology
  /** The networks that are removed or replaced. */
  outdated: readonly string[]
  /** The nodes that leave, and may join again as new ones. */
  leaving: ReadonlySet<string>
}

/**
 * Plans the steps for rules, routes and services. Errors: lab_network_in_use (conflict) if an outdated network has a
 * service that does not belong to the lab.
 */
export function planParts(change: LabChange, live: ObservedParts): PartStep[] {
  return PART_KINDS.flatMap((kind) => planKind(kind, change, live))
}

/** Returns the removals first, then the updates and creations. */
function planKind<K extends PartKind>(kind: K, change: LabChange, live: ObservedParts): PartStep[] {
  const { before, wanted: topology, outdated, leaving } = change
  const row = LAB_PARTS[kind]
  const listed = row.listed(topology)
  const saved = before?.[PARTS[kind].plural] ?? []
  const ownNames = new Set([...listed.map(row.savedName), ...saved.map(({ name }) => name)])
  const isOwn = (found: ObservedPart<K>) => ownNames.has(row.savedName(found))
  const isOutdated = ({ network }: { network: string }) => outdated.includes(network)

  const all: readonly ObservedPart<K>[] = live[kind] ?? []
  const blocking = all.filter((found) => row.blocksNetworkRemoval && isOutdated(found) && !found.fromLabels)
  const foreign = blocking.find((found) => !isOwn(found))
  if (foreign) throw foreignPart(kind, foreign, change)

  const own = all.filter((found) => isOwn(found) && !isOutdated(found))
  const reusable = Map.groupBy(
    own.filter((found) => !row.mustReplace?.(found, topology, leaving)),
    ({ network }) => network,
  )
  const removed = new Set([...blocking, ...own])
  const changes: PartStep[] = []
  for (const [network, requested] of Map.groupBy(listed, (part) => part.network)) {
    const existing = reusable.get(network) ?? []
    for (const { wanted, found, differences } of matchParts(kind, { network, requested, existing })) {
      const { tenant, part } = inTenant(wanted, change)
      const isKept = found && row.savedName(found) === row.savedName(wanted) && (row.update || differences.length === 0)
      if (!isKept) changes.push({ do: "part", stage: row.stageOfCreation(part), tenant, ...row.create(part) })
      else {
        removed.delete(found)
        if (row.update && differences.length > 0)
          changes.push({ do: "part", stage: "change", tenant, ...row.update(part, found) })
      }
    }
  }
  return [...Array.from(removed, (found) => removal(kind, found, change)), ...changes]
}

function removal<K extends PartKind>(kind: K, found: ObservedPart<K>, change: LabChange): PartStep {
  const { tenant, part } = inTenant(found, change)
  const reference = LAB_PARTS[kind].reference?.(part) ?? part.id
  return {
    do: "part",
    stage: LAB_PARTS[kind].stageOfRemoval,
    tenant,
    words: [kind, "rm", ...(LAB_PARTS[kind].removalArguments?.(part) ?? [reference])],
    perform: (client) => client.remove(PARTS[kind].plural, reference),
  }
}

/** Returns the tenant of the part's network, and the part with the name that the network has in that tenant. */
function inTenant<Part extends { network: string }>(part: Part, { before, wanted }: LabChange) {
  const tenant = tenantIn(part.network, [...(before?.tenants ?? []), ...(wanted.tenants ?? [])])
  return { tenant, part: { ...part, network: ownName({ name: part.network, tenant }) } }
}

function foreignPart<K extends PartKind>(kind: K, found: ObservedPart<K>, change: LabChange): OvlError {
  const { name: lab, hosts } = change.wanted
  const { tenant, words } = removal(kind, found, change)
  const why = `its ${kind} ${PARTS[kind].nameOf(found)} is not in the file`
  return new OvlError(
    "lab_network_in_use",
    `lab ${lab}: network ${found.network} cannot be changed or removed: ${why}`,
    {
      hint: `remove it: \`ovl lab exec --name ${lab} ${hosts[0]!.name} -- ${commandIn(tenant, words.join(" "))}\``,
    },
  )
}

/** Returns the parts that the cluster has after `lab up` of the topology. Their ids are placeholders. */
export function partsAfterUp(topology: Topology): ObservedParts {
  const created = <K extends PartKind>(kind: K): ObservedPart<K>[] =>
    LAB_PARTS[kind]
      .listed(topology)
      .map((part) => ({ ...LAB_PARTS[kind].created(part), network: part.network, id: "ID" }))
  return Object.fromEntries(PART_KINDS.map((kind) => [kind, created(kind)]))
}

/**
 * Returns, for lab.json, the names of the rules, routes and services in the topology and in `before`. A kind without
 * any has no key.
 */
export function savedParts(topology: Topology, before: LabState | null): Pick<LabState, `${PartKind}s`> {
  const saved = <K extends PartKind>(kind: K) => {
    const { plural } = PARTS[kind]
    const listed = LAB_PARTS[kind].listed(topology).map((part) => ({ name: LAB_PARTS[kind].savedName(part) }))
    return mergeByName(listed, before?.[plural] ?? [])
  }
  return { services: saved("service"), rules: saved("rule"), routes: saved("route"), names: saved("name") }
}
