/** Keeps older versions from starting on this data directory while the cluster has a network, a node or a service that they do not know. */
import { messageOf } from "../../base/errors.ts"
import { featureOfNetwork } from "../../model/network-settings.ts"
import { featureOf } from "../../model/catalog.ts"
import { featureOfNode } from "../../model/node-addresses.ts"
import type { AgentContext, Component } from "../components.ts"
import { hasMark, type Identity, setMark } from "./identity.ts"

type Options = Pick<AgentContext, "dataDir" | "catalog" | "log"> & { identity: Identity }

export function downgradeGuard({ dataDir, identity, catalog, log }: Options): Component {
  const update = () => {
    try {
      const isNeeded = catalog.networks.values().some(featureOfNetwork) || catalog.nodes.values().some(featureOfNode)
      setMark(dataDir, identity, "records", isNeeded || catalog.records("services").size > 0)
    } catch (error) {
      log.warn("cannot record which versions may use the data directory", { why: messageOf(error) })
    }
  }
  return {
    catalogSynced: update,
    applyBatch({ snapshot, changes }) {
      const isMarked = hasMark(identity, "records")
      const mayChange = changes.some(
        (change) => ["network", "node", "service"].includes(change.type) && (isMarked || featureOf(change)),
      )
      if (snapshot || mayChange) update()
    },
  }
}
