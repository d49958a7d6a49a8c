/** Keeps older versions from starting on this data directory while the cluster has a record that they do not know. */
import { Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { featureOfNetwork } from "../../model/network-settings.ts"
import { featureOf } from "../../model/catalog.ts"
import { knowsFeature } from "../../model/features.ts"
import { featureOfNode } from "../../model/node-addresses.ts"
import { REGISTRY_PREFIX } from "../../model/registry/keys.ts"
import { RESOURCES, recordsPrefix } from "../../model/resources.ts"
import type { Store, Wait } from "../../store/store.ts"
import type { AgentContext, Component } from "../components.ts"
import { hasMark, type Identity, setMark } from "./identity.ts"

const NEWER_RESOURCES = ["services", "rules", "routes", "tenants"] as const
const WATCHED_KINDS = new Set(["network", "node", ...NEWER_RESOURCES.map((plural) => RESOURCES[plural].kind)])

type Options = Pick<AgentContext, "dataDir" | "catalog" | "clock" | "log"> & {
  identity: Identity
  /** Of a server. */
  store?: Store
  /** Whether something is registered on this node; undefined until that is known. */
  hasRegistrations(): boolean | undefined
}

export function downgradeGuard(options: Options): Component & { registryChanged(): void } {
  const { dataDir, identity, catalog, store, log } = options
  let usesRegistry: boolean | undefined
  let wait: Wait | undefined
  /** Ids of the endpoints that older versions do not know. */
  const endpoints = new Set<string>()
  /** Kinds and ids of the records that version 0.3 does not know. */
  const newerRecords = new Set<string>()
  const update = () => {
    try {
      const isNeeded = catalog.networks.values().some(featureOfNetwork) || catalog.nodes.values().some(featureOfNode)
      const hasUnknown = endpoints.size > 0 || NEWER_RESOURCES.some((plural) => catalog.records(plural).size > 0)
      setMark(dataDir, identity, "records", isNeeded || hasUnknown || (usesRegistry ?? hasMark(identity, "records")))
      setMark(dataDir, identity, "newerRecords", newerRecords.size > 0)
    } catch (error) {
      log.warn("cannot record which versions may use the data directory", { why: messageOf(error) })
    }
  }
  const registryChanged = () => {
    const before = usesRegistry
    usesRegistry = store ? hasRegistryRecords(store) : options.hasRegistrations()
    if (usesRegistry !== before) update()
  }
  const followStore = () => {
    wait = store?.waitFor({ prefix: REGISTRY_PREFIX }, () => timer.set(0))
    registryChanged()
  }
  const timer = new Timer(options.clock, followStore)
  return {
    registryChanged,
    catalogSynced() {
      if (!timer.isClosed) followStore()
      update()
    },
    close() {
      timer.close()
      wait?.cancel()
    },
    applyBatch({ snapshot, changes }) {
      const [endpointsBefore, newerBefore] = [endpoints.size, newerRecords.size]
      if (snapshot) for (const ids of [endpoints, newerRecords]) ids.clear()
      for (const change of changes) {
        const use = change.value ? featureOf(change) : undefined
        if (use && !knowsFeature("0.3.0", use.feature)) newerRecords.add(`${change.type}/${change.id}`)
        else if (newerRecords.size > 0) newerRecords.delete(`${change.type}/${change.id}`)
        if (change.type !== "endpoint") continue
        if (use) endpoints.add(change.id)
        else endpoints.delete(change.id)
      }
      const isMarked = hasMark(identity, "records")
      const mayChange = changes.some((change) => WATCHED_KINDS.has(change.type) && (isMarked || featureOf(change)))
      if (snapshot || mayChange || endpoints.size !== endpointsBefore || newerRecords.size !== newerBefore) update()
    },
  }
}

function hasRegistryRecords(store: Store): boolean {
  const kinds = ["instances", "checks", "externals"] as const
  return kinds.some((plural) => store.range(recordsPrefix(plural), { limit: 1 }).entries.length > 0)
}
