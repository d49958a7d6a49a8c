/**
 * The registry's keys in the store. They are not below `ovl/`, because every node is sent each revision of that area.
 * Each change of a record also rewrites its index key, so the last change of such a folder is the index of a scope.
 */
import { foldName } from "../names.ts"
import type { CheckRecord, InstanceRecord } from "./records.ts"

export const REGISTRY_PREFIX = "registry/"

/** Keys are byte strings, and a slash would begin a folder. */
const segment = (text: string): string => encodeURIComponent(text.toWellFormed())

/** The `nodeId` of an external node. No member's id has a colon. */
export const externalId = (name: string): string => `external:${segment(foldName(name))}`
/** The id of the record of an instance or a check. Those of one node have the prefix `entryId(nodeId, "")`. */
export const entryId = (nodeId: string, id: string): string => `${nodeId}/${segment(id)}`

const nameFolder = (service: string): string => `${REGISTRY_PREFIX}names/${segment(foldName(service))}/`
export const serviceInstancesFolder = (service: string): string => `${nameFolder(service)}instances/`
export const serviceChecksFolder = (service: string): string => `${nameFolder(service)}checks/`
export const NODE_CHECKS_PREFIX = `${REGISTRY_PREFIX}node-checks/`
/** The checks of a node that belong to no instance. */
export const nodeChecksFolder = (nodeId: string): string => `${NODE_CHECKS_PREFIX}${nodeId}/`

export const instanceIndexKey = ({ id, service }: InstanceRecord): string =>
  serviceInstancesFolder(service.Service) + id
/** The index keys of one instance's checks. It is no folder, because the store would keep a mark for each. */
export const instanceChecksPrefix = (service: string, nodeId: string, serviceId: string): string =>
  `${serviceChecksFolder(service)}${entryId(nodeId, serviceId)}:`
export const checkIndexKey = ({ id, nodeId, serviceName, check }: CheckRecord): string =>
  serviceName === ""
    ? NODE_CHECKS_PREFIX + id
    : instanceChecksPrefix(serviceName, nodeId, check.ServiceID) + segment(check.CheckID)

/** An `EntriesVersion`, which every change of the node's entries compares and writes. */
export const entriesVersionKey = (nodeId: string): string => `${REGISTRY_PREFIX}ledgers/${nodeId}`
/** The number of external nodes; absent without one. */
export const EXTERNALS_COUNT_KEY = `${REGISTRY_PREFIX}external-count`
