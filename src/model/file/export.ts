/** The objects that the file of `ovl export` has, and how they are put together. The rows of `RESOURCES` describe them. */
import { sortedBy } from "../../base/sort.ts"
import type { ClusterState } from "../cluster-state.ts"
import { isEnabled } from "../proxy/traefik-labels.ts"
import { PART_PLURALS, type Plural, plurals, type RecordOf, resourceOf, RESOURCES } from "../resources.ts"

/** The settings of an object, with the keys of the file. */
export type FileEntry = Record<string, unknown>

export interface FileObject {
  kind: string
  id: string
  /** The name of the network that the object is on; for a network, its own name. */
  network: string
  name: string
  entry: FileEntry
}

/** The kinds of record that `ovl export` writes, by plural name. `ovl history` covers the same kinds. */
export const FILE_PLURALS = plurals().filter((plural) => RESOURCES[plural].inFile !== undefined)

/** The keys below a network's entry, in the order of the file: lists before maps. */
const ENTRY_KEYS = ["list", "map"].flatMap((form) =>
  PART_PLURALS.filter((plural) => RESOURCES[plural].inFile?.form === form),
)

export interface FileRecord {
  plural: Plural
  record: RecordOf<Plural>
}

export function isInFile({ plural, record }: FileRecord): boolean {
  const { inFile } = resourceOf(plural)
  return inFile !== undefined && !inFile.omits?.(record)
}

export function networkIdOf(record: RecordOf<Plural>): string {
  return "networkId" in record ? record.networkId : record.id
}

/** Returns the records of the present cluster state that belong in an exported file. */
export function fileRecords(clusterState: ClusterState): FileRecord[] {
  return FILE_PLURALS.flatMap((plural) =>
    Array.from(clusterState.records(plural).values(), (record) => ({ plural, record })).filter(isInFile),
  )
}

/** Converts a record to an object of the file. The record must be one for which `isInFile` holds. */
export function fileObject({ plural, record }: FileRecord, network: string, nameOfNode: (id: string) => string) {
  const { kind, inFile } = resourceOf(plural)
  return { kind, id: record.id, network, name: inFile!.name(record), entry: inFile!.entry(record, nameOfNode) }
}

/**
 * Returns the objects of an exported file as they are at the call, even if the cluster state changes while the caller
 * iterates.
 */
export function fileObjects(clusterState: ClusterState): Iterable<FileObject> {
  const networks = new Map(clusterState.networks)
  const nodes = new Map(clusterState.nodes)
  const nameOfNode = (id: string) => nodes.get(id)?.name ?? id
  return fileRecords(clusterState)
    .values()
    .flatMap((each) => {
      const network = networks.get(networkIdOf(each.record))
      return network ? [fileObject(each, network.name, nameOfNode)] : []
    })
}

/**
 * Adds `proxy-labels: false` to the networks that are older than this setting and have containers that it would list,
 * because a network that the file creates has it on.
 */
export function withProxyLabelsOff(clusterState: ClusterState, objects: Iterable<FileObject>): Iterable<FileObject> {
  const older = clusterState.networks.values().filter(({ proxyLabels }) => proxyLabels === undefined)
  const asksForTraefik = (id: string) => [...clusterState.endpointsOf(id)].some(({ labels }) => isEnabled(labels))
  const ids = new Set(older.map(({ id }) => id).filter(asksForTraefik))
  return Iterator.from(objects).map((each) =>
    ids.has(each.id) ? { ...each, entry: { ...each.entry, "proxy-labels": false } } : each,
  )
}

/** Builds a network's entry from the network's own object and the objects on it, in any order. */
export function networkEntry(objects: readonly FileObject[]): FileEntry {
  const byKind = Map.groupBy(objects, ({ kind }) => kind)
  const entry = { ...byKind.get(RESOURCES.networks.kind)?.[0]?.entry }
  for (const plural of ENTRY_KEYS) {
    const { kind, inFile } = RESOURCES[plural]
    const parts = sortedBy(byKind.get(kind) ?? [], ({ name }) => name)
    if (parts.length === 0) continue
    entry[plural] =
      inFile?.form === "list"
        ? parts.map((part) => part.entry)
        : Object.fromEntries(parts.map((part) => [part.name, part.entry]))
  }
  return entry
}
