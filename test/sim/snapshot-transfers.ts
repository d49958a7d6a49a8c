/** Transfers snapshots between servers: the state at the time of the offer, or nothing where the transfer breaks off. */
import type { SnapshotOffer } from "../../src/store/replicated/driver-environment.ts"
import { SimStage } from "./disk.ts"
import type { SimServer } from "./server.ts"
import type { ClusterView } from "./cluster-view.ts"

export class SnapshotTransfers {
  private readonly cluster: ClusterView

  constructor(cluster: ClusterView) {
    this.cluster = cluster
  }

  /** A server starts to fetch the snapshot that it was offered. */
  fetch(receiver: SimServer, offer: SnapshotOffer, alive: () => boolean): void {
    const { cluster } = this
    const { random, plan, situations } = cluster
    const breaks = random.happens(cluster.faultsStopped ? 0 : plan.members.breakRate)
    const delayMs = random.exponential(cluster.faultsStopped ? 5 : plan.members.snapshotMs)
    cluster.events.schedule(delayMs, () => {
      if (!alive()) return situations.add("snapshot transfer failed")
      receiver.whenRunning(() => {
        const sender = cluster.server(offer.from)
        const tables = sender?.isUp && !breaks ? sender.driver?.pinnedSnapshot(offer.index) : undefined
        if (tables === undefined) {
          situations.add("snapshot transfer failed")
          return receiver.do("does not get the snapshot of", offer.from, (driver) => driver.snapshotFetched(null))
        }
        const stage = new SimStage(tables, { index: offer.index, term: offer.term })
        receiver.do("gets the snapshot of", offer.from, (driver) => driver.snapshotFetched(stage))
        if (stage.discarded) situations.add("snapshot discarded as outdated")
      })
    })
  }
}
