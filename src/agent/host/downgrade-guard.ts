/** Keeps older versions from starting on this data directory while the cluster has a record that they do not know. */
import { messageOf } from "../../base/errors.ts"
import { featureOfNetwork } from "../../model/network-settings.ts"
import { featureOf } from "../../model/catalog.ts"
import { featureOfNode } from "../../model/node-addresses.ts"
import type { AgentContext, Component } from "../components.ts"
import { hasMark, type Identity, setMark } from "./identity.ts"

type Options = Pick<AgentContext, "dataDir" | "catalog" | "log"> & { identity: Identity }

export function downgradeGuard({ dataDir, identity, catalog, log }: Options): Component {
  /** Ids of the endpoints that older versions do not know. */
  const endpoints = new Set<string>()
  const update = () => {
    try {
      const isNeeded = catalog.networks.values().some(featureOfNetwork) || catalog.nodes.values().some(featureOfNode)
      const unknown = catalog.records("services").size + catalog.records("rules").size + endpoints.size
      setMark(dataDir, identity, "records", isNeeded || unknown > 0)
    } catch (error) {
      log.warn("cannot record which versions may use the data directory", { why: messageOf(error) })
    }
  }
  return {
    catalogSynced: update,
    applyBatch({ snapshot, changes }) {
      const before = endpoints.size
      if (snapshot) endpoints.clear()
      for (const change of changes.filter(({ type }) => type === "endpoint")) {
        if (featureOf(change)) endpoints.add(change.id)
        else endpoints.delete(change.id)
      }
      const isMarked = hasMark(identity, "records")
      const mayChange = changes.some(
        (change) => ["network", "node", "service", "rule"].includes(change.type) && (isMarked || featureOf(change)),
      )
      if (snapshot || mayChange || endpoints.size !== before) update()
    },
  }
}
