/**
 * Decides what `ovl apply` does with each object of a file, with each object that an earlier version of the file
 * created, and with the other objects on the file's networks.
 */
import type { Applied } from "./origin.ts"
import { OvlError, SubjectError } from "../../base/errors.ts"
import type { ClusterState } from "../cluster-state.ts"
import { COMPOSE_NETWORK_LABEL, CREATED_BY_LABEL } from "../labels.ts"
import { foldName } from "../names.ts"
import type { NetworkRecord, NetworkSpec } from "../networks/network.ts"
import { type ApplyRequest, type FileChange, type FileSource, originText } from "./apply.ts"
import { type Difference, differenceText, networkDifferences, serviceDifferences, settingTexts } from "./differences.ts"
import { entryOfNetwork, entryOfService, networkOfEntry, serviceOfEntry } from "./entries.ts"
import { type FormerFile, keptLabels, keptSettings, type Settings } from "./kept-settings.ts"
import {
  listedTwice,
  matchParts,
  type ObjectName,
  PART_KINDS,
  type PartKind,
  PARTS,
  type RequestedPart,
  type StoredPart,
  titleOf,
  withoutParts,
} from "./parts.ts"
import type { NetworkEntry } from "./schema.ts"
import { nameRemovalCommand } from "../dns/settings.ts"
import { mappingsOverlap, parsePortMapping } from "../ports/port-mapping.ts"
import { namesSameNodes } from "../routing/route-nodes.ts"
import { hasLostMembers } from "../services/members.ts"
import { networkStaysSecure } from "../networks/network-settings.ts"
import { IN_PLACE_SETTINGS } from "../networks/setting-table.ts"

interface Match<Kind extends FileChange["kind"], Wanted, Found> extends Pick<FileChange, "network" | "name"> {
  kind: Kind
  /** What the file requests. It is undefined for an object that the file does not have. */
  wanted?: Wanted
  /** The stored record. It is undefined for an object that the cluster does not have. */
  found?: Found
  differences: Difference[]
  /** The present values that stay although the file omits them. `wanted` includes them. */
  kept?: Settings
}

type PartMatch<K extends PartKind = PartKind> = { [P in K]: Match<P, RequestedPart<P>, StoredPart<P>> }[K]
type AnyMatch = Match<"network", NetworkSpec, NetworkRecord> | PartMatch

export type Step = AnyMatch & {
  /**
   * What is done with the object. `foreign`: it equals the file's entry, but the file does not own it. `unlisted`: the
   * file neither owns nor lists it.
   */
  action: FileChange["action"] | "none" | "foreign" | "unlisted"
  /** The file that becomes the origin of an existing object: this file adopts it, or prunes what another file lists. */
  newOrigin?: string
  /** The object's list of other files. It is set only if that list or the origin changes. */
  otherFiles?: string[]
  /** True if the file owns the object after the apply. */
  isOwn?: boolean
  /** Another file that lists the object which this file prunes, or a part of that network. */
  listedBy?: string
}

type Outcome = Pick<Step, "action" | "newOrigin" | "otherFiles" | "isOwn" | "listedBy">
type Stored = NetworkRecord | StoredPart<PartKind>

/**
 * The request to plan. `isByTenant` says that the caller is no administrator and may not change routes via a node. With
 * `undo`, the file owns exactly the objects with these ids. With `removesShared`, it also prunes what other files list.
 */
type PlanRequest = ApplyRequest & {
  source?: FileSource
  isByTenant?: boolean
  undo?: { ids: string[] }
  removesShared?: boolean
}

/** An object records only its latest other files, so that files with ever new names cannot inflate its record. */
const OTHER_FILES_MAX = 16
/** Labels that container runtimes, Compose and ovl itself put on a network. */
const RUNTIME_LABEL = /^(ovl|com\.docker\.compose)\./
/** A network with one of these labels was created by a container runtime. */
const CREATOR_LABELS = [CREATED_BY_LABEL, COMPOSE_NETWORK_LABEL]

export class FilePlan {
  /** Ids of the stored records that the file lists. */
  readonly #matched = new Set<string>()
  /** Ids of the stored networks that the file lists, as far as it has been planned. */
  readonly #networkIds = new Set<string>()
  /** The action for the pruned parts that another file lists, by the id of a network that is kept for them or replaced. */
  readonly #sharedActions = new Map<string, "keep" | "remove">()
  readonly #undone: ReadonlySet<string>
  /** The stored services with a `publish-from`, listed at the first need. */
  #limited: StoredPart<"service">[] | undefined

  constructor(
    private readonly clusterState: ClusterState,
    private readonly request: PlanRequest,
  ) {
    this.#undone = new Set(request.undo?.ids)
  }

  /**
   * Yields the plan's steps; call it once. Errors: origin_conflict, network_in_use (conflict), forbidden,
   * request_invalid, and the errors of the file's entries.
   */
  *steps(): Generator<Step> {
    for (const [name, entry] of Object.entries(this.request.networks ?? {})) {
      const step = this.#step(this.#matchNetwork(name, entry))
      yield step
      if (step.action === "replace") this.#sharedActions.set(step.found!.id, "remove")
      for (const kind of PART_KINDS)
        for (const match of this.#matchParts(kind, name, entry, step.found))
          yield this.#step(
            match.kind === "service" ? this.#completeService(match, entry) : match,
            step.action === "replace",
          )
      if (step.action === "replace") this.#requireOwnParts(step)
      else if (step.found) yield* this.#unlisted(step.found)
    }
    for (const match of this.#stored((record) => this.#isOwn(record) && !this.#matched.has(record.id))) {
      const step = this.#step(match)
      if (step.kind === "network" && step.action === "remove") this.#requireOwnParts(step)
      yield step
    }
    // The file no longer keeps the objects of other files that it has ceased to list.
    const isReleased = (record: Stored) =>
      this.#isOtherFileOf(record) && !this.#matched.has(record.id) && !this.#isOwn(record)
    for (const match of this.#stored(isReleased))
      yield { ...match, action: "none", otherFiles: otherFilesWithout(match.found!, this.request.name) }
  }

  #isOtherFileOf({ otherFiles = [] }: Stored): boolean {
    return otherFiles.includes(this.request.name!)
  }

  /** Returns the file that takes over a record which this file prunes. With `adopt`, this file alone decides. */
  #heirOf(record: Stored): string | undefined {
    const { name, adopt, undo } = this.request
    return adopt || undo ? undefined : otherFilesWithout(record, name)[0]
  }

  /**
   * Whether the file's entry keeps an object of another file from being pruned. An entry that only names a network does
   * not, because the file does not describe that network.
   */
  #keeps(match: AnyMatch): boolean {
    const { name, networks, isByTenant } = this.request
    if (name === undefined || match.found!.origin === undefined || (isByTenant && isByNode(match))) return false
    return match.kind !== "network" || Object.keys(withoutParts(networks![match.name]!)).length > 0
  }

  #hasOrigin({ id, origin }: Stored): boolean {
    return this.#undone.has(id) || (origin !== undefined && origin === this.request.name)
  }

  /**
   * Whether the file may change and remove the record. A service defined by labels is never adopted, because its
   * members would define it again.
   */
  #isOwn(record: Stored): boolean {
    if (this.#hasOrigin(record)) return true
    if (!this.request.adopt || isFromLabels(record)) return false
    if (this.request.isByTenant && "nodeIds" in record) return false
    return this.#networkIds.has("networkId" in record ? record.networkId : record.id)
  }

  /** Whether the record's origin is certainly this file, and not another one with the same base name. */
  #isSameFile(record: Stored & { applied?: Applied }): boolean {
    const { source } = this.request
    if (!source || !this.#hasOrigin(record)) return false
    return source.pathDigest === undefined || source.pathDigest === record.applied?.path
  }

  /** Whether an object that the file no longer has is removed. A rule needs no `prune`, because it allows traffic. */
  #ends({ kind, found }: AnyMatch): boolean {
    if (this.request.prune) return true
    return kind === "rule" && this.#isSameFile(found!) && !found!.applied?.isOnlyAdopted
  }

  #formerFileOf(record: NetworkRecord | StoredPart<"service">): FormerFile {
    if (isFromLabels(record)) return { settings: undefined, isSoleAuthor: false }
    const settings = this.#hasOrigin(record) ? record.applied?.settings : {}
    return { settings, isSoleAuthor: this.#isSameFile(record) && !record.otherFiles }
  }

  #step<M extends AnyMatch>(match: M, isNetworkReplaced = false): M & Outcome {
    const isBarred = this.request.isByTenant && isByNode(match)
    // A tenant's file that names a replaced node stays valid, but only an administrator binds the route to that node.
    if (isBarred && this.#onlyRebinds(match)) return this.#step({ ...match, differences: [] }, isNetworkReplaced)
    if (isBarred && match.differences.length > 0) throw forAdministrators(match)
    const action = this.#actionFor(match, isNetworkReplaced)
    if (isBarred && ["create", "replace", "remove"].includes(action)) throw forAdministrators(match)
    return { ...match, ...this.#outcome(match, action) }
  }

  /** Adds to an action how the object's files change. */
  #outcome(match: AnyMatch, action: Step["action"]): Outcome {
    const { found } = match
    const { name } = this.request
    if (!found) return { action, isOwn: true }
    if (action === "remove") return this.#pruning(found)
    if (this.#hasOrigin(found) || action === "replace") return { action, isOwn: true }
    // The former origin still lists the object that this file adopts.
    if (this.#isOwn(found)) return { action, isOwn: true, newOrigin: name, otherFiles: filesBeside(found, name) }
    const keeps = this.#keeps(match)
    if (keeps === this.#isOtherFileOf(found)) return { action }
    const others = otherFilesWithout(found, name)
    return { action, otherFiles: keeps ? [...others, name!].slice(-OTHER_FILES_MAX) : others }
  }

  /**
   * Decides on a pruned object; call it for a network before its parts. An object that another file lists passes to that
   * file. If that file lists only parts of a pruned network, both stay with this file, so that a later prune removes them.
   */
  #pruning(found: Stored): Outcome {
    const heir = this.#heirOf(found)
    if (this.request.removesShared) return { action: "remove", listedBy: heir }
    if (heir !== undefined) {
      const action = "networkId" in found && this.#sharedActions.get(found.networkId)
      if (action) return { action, listedBy: heir }
      return { action: "none", listedBy: heir, newOrigin: heir, otherFiles: otherFilesWithout(found, heir) }
    }
    if ("networkId" in found) return { action: "remove" }
    const parts = PART_KINDS.flatMap((kind) => [...PARTS[kind].stored(this.clusterState, found.id)])
    const listedBy = parts.flatMap((part) => (this.#isOwn(part) && this.#heirOf(part)) || [])[0]
    if (listedBy === undefined) return { action: "remove" }
    this.#sharedActions.set(found.id, "keep")
    return { action: "keep", listedBy }
  }

  /** Whether a route differs only in nodes that have joined again. Its text stays the same, so any file may bind it. */
  #onlyRebinds(match: AnyMatch): boolean {
    if (match.kind !== "route" || match.differences.length !== 1 || match.differences[0]!.key !== "node") return false
    return namesSameNodes(this.clusterState, match.found!, match.wanted!.nodes ?? [])
  }

  #actionFor(match: AnyMatch, isNetworkReplaced: boolean): Step["action"] {
    const { kind, wanted, found, differences } = match
    if (!found) return "create"
    if (!wanted) return this.#ends(match) ? "remove" : "keep"
    if (this.#matched.has(found.id)) throw listedTwice(match)
    this.#matched.add(found.id)
    if (!this.#isOwn(found)) {
      if (this.#onlyRebinds(match)) return "update"
      if (match.kind === "service" && hasLostMembers(this.clusterState, match.found!)) return "replace"
      if (differences.length > 0) throw conflict(match)
      return "foreign"
    }
    if (kind === "network" && found.wasUnencrypted && wanted.secure === false)
      throw networkStaysSecure(found, "it was made secure: write `secure: true` in its entry")
    const needsNew = kind === "network" ? !differences.every(changesInPlace) : isNetworkReplaced
    return needsNew ? "replace" : differences.length > 0 ? "update" : "none"
  }

  #matchNetwork(name: string, entry: NetworkEntry): AnyMatch & { kind: "network" } {
    const settings = withoutParts(entry)
    const spec = networkOfEntry(name, settings)
    const match = { kind: "network" as const, network: name, name, wanted: spec, differences: [] }
    const found = this.clusterState.findNetwork(name)
    // Compare the names, because `findNetwork` also matches the beginning of an id.
    if (!found || foldName(found.name) !== foldName(name)) return match
    this.#networkIds.add(found.id)
    // An entry without settings only names the network of its rules and services.
    if (!this.#isOwn(found) && Object.keys(settings).length === 0) return { ...match, found }
    const keepsRuntimeLabels = !this.#hasOrigin(found) || CREATOR_LABELS.some((key) => key in found.labels)
    const runtimeLabels = Object.entries(found.labels).filter(([key]) => keepsRuntimeLabels && RUNTIME_LABEL.test(key))
    const labels = { ...Object.fromEntries(runtimeLabels), ...spec.labels }
    const differences = networkDifferences({ ...spec, labels }, found)
    if (this.request.undo) return { ...match, wanted: { ...spec, labels }, found, differences }
    const former = this.#formerFileOf(found)
    const foreignLabels = keptLabels(found.labels, labels, former)
    const kept = keptSettings([...Object.keys(settings), "labels"], differences, former)
    // A kept address needs its subnet, which the cluster would choose again for a replaced network.
    const subnet = ["gateway", "router", "ip-range"].some((key) => key in kept) && {
      subnet: entryOfNetwork(found).subnet,
    }
    return withKept(match, kept, () => {
      const wanted = networkOfEntry(name, { ...subnet, ...settings, ...kept, labels: { ...foreignLabels, ...labels } })
      const all = Object.keys(foreignLabels).length > 0 ? { ...kept, labels: foreignLabels } : kept
      return { ...match, wanted, found, differences: networkDifferences(wanted, found), kept: all }
    })
  }

  /** Completes the request for a service with the settings that it keeps. */
  #completeService(match: PartMatch<"service">, { services }: NetworkEntry): PartMatch<"service"> {
    const { name, network, found, differences } = match
    if ((found && differences.length === 0) || this.request.undo) return match
    const entry = services![name]!
    const own = found && keptSettings(Object.keys(entry), differences, this.#formerFileOf(found))
    const kept = { ...(!found?.publish.length && this.#sourcesOfTakenPorts(match, Object.keys(entry))), ...own }
    return withKept(match, kept, () => {
      const wanted = serviceOfEntry(name, network, { ...entry, ...kept })
      return { ...match, wanted, differences: found ? serviceDifferences(wanted, found) : [], kept }
    })
  }

  /** Returns the `publish-from` that stays with the ports which a service takes over from another, as in a rename. */
  #sourcesOfTakenPorts({ wanted }: PartMatch<"service">, statedKeys: string[]): Settings | undefined {
    const ports = (wanted!.publish ?? []).map(parsePortMapping)
    if (ports.length === 0) return undefined
    this.#limited ??= [...this.clusterState.networks.keys()]
      .flatMap((id) => [...this.clusterState.servicesOf(id)])
      .filter((each) => each.publishFrom)
    const former = this.#limited.find(({ publish }) => publish.some((a) => ports.some((b) => mappingsOverlap(a, b))))
    if (!former) return undefined
    const lost = { key: "publish-from", found: entryOfService(former)["publish-from"], wanted: undefined }
    return keptSettings(statedKeys, [lost], this.#formerFileOf(former))
  }

  *#matchParts<K extends PartKind>(
    kind: K,
    network: string,
    entry: NetworkEntry,
    home?: NetworkRecord,
  ): Generator<PartMatch<K>> {
    const requested = PARTS[kind].requested(network, entry)
    const existing = home ? PARTS[kind].stored(this.clusterState, home.id) : []
    for (const match of matchParts(kind, { network, requested, existing }, this.clusterState))
      yield { kind, network, ...match }
  }

  /** Yields the chosen objects of all networks, the networks first. */
  *#stored(isChosen: (record: Stored) => boolean): Generator<AnyMatch> {
    const { networks } = this.clusterState
    for (const found of networks.values().filter(isChosen))
      yield { kind: "network", network: found.name, name: found.name, found, differences: [] }
    for (const kind of PART_KINDS)
      for (const network of networks.values()) yield* this.#storedParts(kind, network, isChosen)
  }

  /** Yields the network's rules, routes and services that the applied file neither has nor may remove. */
  *#unlisted(network: NetworkRecord): Generator<Step> {
    const isUnlisted = (record: Stored) => !this.#matched.has(record.id) && !this.#isOwn(record)
    for (const kind of PART_KINDS)
      for (const part of this.#storedParts(kind, network, isUnlisted)) yield { ...part, action: "unlisted" }
  }

  *#storedParts<K extends PartKind>(
    kind: K,
    network: NetworkRecord,
    isChosen: (record: Stored) => boolean,
  ): Generator<PartMatch<K>> {
    for (const found of PARTS[kind].stored(this.clusterState, network.id))
      if (isChosen(found))
        yield { kind, network: network.name, name: PARTS[kind].nameOf(found), found, differences: [] }
  }

  /**
   * Throws unless the file may remove each of the network's services, rules and routes, which are removed with the
   * network. Services and rules defined by labels are exempt.
   */
  #requireOwnParts(step: Step & { kind: "network" }): void {
    const isLeftOut = (record: Stored) =>
      !isFromLabels(record) && !(this.#isOwn(record) && this.#matched.has(record.id))
    for (const kind of PART_KINDS)
      for (const part of this.#storedParts(kind, step.found!, isLeftOut)) {
        const lost = part.found!
        if (this.#isOwn(lost) && this.#ends(part)) continue
        if (this.request.isByTenant && isByNode(part)) throw forAdministrators(part)
        if (this.#isOwn(lost)) throw networkStays(step, `the file no longer has ${titleOf(part)}`, PRUNE_HINT)
        const removal = kind === "name" ? nameRemovalCommand(part.network, part.name) : `ovl ${kind} rm ${lost.id}`
        throw networkStays(step, `${titleOf(part)} ${originText(lost)}`, `remove it first: ${removal}`)
      }
  }
}

const PRUNE_HINT = "add --prune, which removes all that the file no longer has; with --dry-run too it only lists that"

function otherFilesWithout({ otherFiles = [] }: Stored, name: string | undefined): string[] {
  return otherFiles.filter((each) => each !== name)
}

/** Returns all files of a record except the file `name`, with the origin as the latest. */
export function filesBeside({ origin, otherFiles = [] }: Stored, name: string | undefined): string[] {
  return [...otherFiles, ...(origin === undefined ? [] : [origin])]
    .filter((each) => each !== name)
    .slice(-OTHER_FILES_MAX)
}

/**
 * Returns what `complete` makes of an entry with its kept settings. Its error names them, because the file does not show
 * them.
 */
function withKept<T>(object: ObjectName, kept: Settings, complete: () => T): T {
  try {
    return complete()
  } catch (error) {
    if (!(error instanceof OvlError)) throw error
    const { code, kind, message } = error
    const hint = `it keeps ${settingTexts(kept).join(", ")}, which the file omits: state the new values in its entry`
    const why = error instanceof SubjectError ? error.why : message
    throw OvlError.received({ code, kind, hint, message: `${titleOf(object)}: ${why}` })
  }
}

function changesFreely(key: string): boolean {
  return key === "labels" || IN_PLACE_SETTINGS.some((row) => row.key === key && row.inPlace === "freely")
}

function changesInPlace({ key, wanted }: Difference): boolean {
  return changesFreely(key) || (wanted === true && IN_PLACE_SETTINGS.some((row) => row.key === key))
}

function isFromLabels(record: Stored): boolean {
  return "fromLabels" in record && record.fromLabels === true
}

export function networkStays({ action, name, differences }: Step, why: string, hint: string): OvlError {
  const needsNew = differences.filter(({ key }) => !changesFreely(key)).map(differenceText)
  const what = action === "remove" ? "removed" : `replaced for its change (${needsNew.join(", ")})`
  return new OvlError("network_in_use", `network ${name} cannot be ${what}: ${why}`, { hint })
}

function isByNode(match: AnyMatch): boolean {
  return match.kind === "route" && (match.wanted?.nodes ?? match.found?.nodeIds) !== undefined
}

function forAdministrators(match: AnyMatch): OvlError {
  const why = "a route by a node is for administrators, not for a tenant"
  return new OvlError("forbidden", `not permitted: ${titleOf(match)}: ${why}`, {
    hint: "keep such routes and their networks as `ovl export` shows them, or have an administrator apply the file",
  })
}

function conflict(match: AnyMatch): OvlError {
  const why = `${originText(match.found!)}, and differs: ${match.differences.map(differenceText).join(", ")}`
  const ways = "write it as `ovl export` shows it, choose another name, or change it where it was made"
  const isAdoptable = match.kind !== "service" || !match.found!.fromLabels
  const hint = isAdoptable ? `${ways}; with --adopt the file takes it over` : ways
  return new OvlError("origin_conflict", `${titleOf(match)} ${why}`, { hint })
}
