/** In a big cluster, each server collects the heartbeats of its clients and passes them to the leader in one call. */
import type { Clock } from "../../base/clock.ts"
import { HEARTBEATS_PER_CALL_MAX } from "../limits.ts"
import type { Answer, Params } from "./methods.ts"

/** The longest time that a heartbeat waits for other heartbeats to join its group. */
export const HEARTBEAT_COLLECT_MS = 50

type Announcement = Params<"announceNode">

interface LeaderCalls {
  many(announcements: Announcement[]): Promise<Answer<"announceNodes">>
  one(announcement: Announcement): Promise<Answer<"announceNode">>
}

interface Group {
  announcements: Announcement[]
  /** Resolves with the ids of the nodes whose heartbeat needs an `announceNode` call of its own. */
  declined: Promise<Set<string>>
}

export class HeartbeatGroups {
  #open: Group | null = null

  constructor(
    private readonly clock: Clock,
    private readonly leader: LeaderCalls,
  ) {}

  /** Handles a heartbeat like `announceNode`, but sends it to the leader in a group with other heartbeats. */
  async announce(announcement: Announcement): Promise<Answer<"announceNode">> {
    this.#open ??= this.#newGroup()
    const { announcements, declined } = this.#open
    if (announcements.push(announcement) === HEARTBEATS_PER_CALL_MAX) this.#open = null
    if ((await declined).has(announcement.nodeId)) return this.leader.one(announcement)
    return { probes: [], pings: [], captures: [], queries: [] }
  }

  #newGroup(): Group {
    const announcements: Announcement[] = []
    const declined = new Promise<Set<string>>((resolve) => {
      this.clock.after(HEARTBEAT_COLLECT_MS, () => {
        if (this.#open?.announcements === announcements) this.#open = null
        resolve(this.#send(announcements))
      })
    })
    return { announcements, declined }
  }

  async #send(announcements: Announcement[]): Promise<Set<string>> {
    return new Set((await this.leader.many(announcements)).declined)
  }
}
