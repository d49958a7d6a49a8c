/** Keeps older versions from starting on this data directory while the cluster has a network that they do not know. */
import { messageOf } from "../../base/errors.ts"
import { featureOfNetwork } from "../../model/network-settings.ts"
import type { AgentContext, Component } from "../components.ts"
import { hasMark, type Identity, setMark } from "./identity.ts"

type Options = Pick<AgentContext, "dataDir" | "catalog" | "log"> & { identity: Identity }

export function downgradeGuard({ dataDir, identity, catalog, log }: Options): Component {
  const update = () => {
    try {
      setMark(dataDir, identity, "networks", catalog.networks.values().some(featureOfNetwork))
    } catch (error) {
      log.warn("cannot record which versions may use the data directory", { why: messageOf(error) })
    }
  }
  return {
    catalogSynced: update,
    applyBatch({ snapshot, changes }) {
      const mayChange = changes.some(
        ({ type, value }) => type === "network" && (value ? featureOfNetwork(value) : hasMark(identity, "networks")),
      )
      if (snapshot || mayChange) update()
    },
  }
}
