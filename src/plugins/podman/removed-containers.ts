/**
 * Ends the address reservations of Podman's removed containers. It asks Podman, whose plugin calls are the same for a
 * container that stops and a container that is removed.
 */
import type { AgentContext, Component } from "../../agent/components.ts"
import type { FormerAddresses } from "../../agent/reservations/former-addresses.ts"
import { aligned, type Clock, Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { hasPodman, listContainers } from "./podman-command.ts"
import { isInDefaultStorage } from "./podman-storage.ts"

/**
 * Podman is asked this long after a container's teardown, and then every `INTERVAL_MS` while a container is stopped.
 */
const AFTER_TEARDOWN_MS = 2_000
const INTERVAL_MS = 60_000

export interface RemovedContainersOptions extends Pick<AgentContext, "log"> {
  node: { clusterState: ClusterState }
  former: FormerAddresses
  clock: Clock
}

export function removedPodmanContainers({ node, former, clock, log }: RemovedContainersOptions): Component {
  const stopped = () => {
    const isInUse = former.usage()
    return former.all.filter((each) => each.manager === "podman" && !isInUse(each))
  }
  let known = new Set(stopped())
  let isDueSoon = false
  const compare = async () => {
    isDueSoon = false
    known = new Set(stopped())
    if (known.size === 0) return
    timer.set(aligned(clock, INTERVAL_MS))
    const networks = new Map((await listContainers()).map(({ Id, Networks }) => [Id, Networks ?? []]))
    const entries = new Set(stopped().filter((each) => known.has(each)))
    const exists = hasPodman() ? (id: string) => networks.has(id) : isInDefaultStorage
    former.orphan((each) => entries.has(each) && !exists(each.containerId))
    former.forget((each) => {
      const names = (entries.has(each) && networks.get(each.containerId)) || []
      // A network name from Podman that the cluster does not have counts as the reservation's network: a CNI
      // configuration may be named differently from its network.
      return (
        names.length > 0 &&
        names.every((name) => (node.clusterState.findNetwork(name)?.id ?? each.networkId) !== each.networkId)
      )
    })
  }
  const timer = new Timer(clock, () =>
    compare().catch((error) => log.warn("cannot list Podman's containers, will retry", { why: messageOf(error) })),
  )
  return {
    clusterStateSynced: () => timer.set(AFTER_TEARDOWN_MS),
    applyBatch({ changes }) {
      const mayHaveStopped = changes.some(({ type, value }) => type === "endpoint" && value === null)
      if (!mayHaveStopped || !former.all.some(({ manager }) => manager === "podman")) return
      const added = stopped().filter((each) => !known.has(each))
      for (const each of added) known.add(each)
      if (added.length === 0 || isDueSoon) return
      isDueSoon = true
      timer.set(AFTER_TEARDOWN_MS)
    },
    close: () => timer.close(),
  }
}
