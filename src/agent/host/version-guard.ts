/** Keeps releases that would misread this node's data from starting on its data directory. */
import { messageOf } from "../../base/errors.ts"
import { raisedVersion, type Versioned } from "../../model/versions.ts"
import { type AgentContext, type Component, touches } from "../components.ts"
import { changeIdentity, type Identity, versionMarks } from "./identity.ts"

interface Options extends Pick<AgentContext, "dataDir" | "log"> {
  identity: Identity
  nodes(): Iterable<Versioned>
}

/**
 * Marks `node.json` at once, and then follows the cluster's version. A failed write does not stop the daemon, and is
 * repeated at the next change of a node's record.
 */
export function versionGuard({ dataDir, identity, nodes, log }: Options): Component {
  const save = (clusterVersion: string | undefined) => {
    try {
      changeIdentity(dataDir, identity, versionMarks(identity, clusterVersion))
    } catch (error) {
      log.warn("cannot record which versions may use the data directory", { why: messageOf(error) })
    }
  }
  save(identity.clusterVersion)
  return {
    applyBatch({ changes }) {
      if (touches(changes, "node")) save(raisedVersion(nodes()))
    },
  }
}
