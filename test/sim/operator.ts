/**
 * Administers the cluster: adds servers, promotes learners, removes members, replaces servers whose disk is lost, and
 * transfers leadership. Every configuration in use keeps a majority of its disks.
 */
import type { Entry, NodeId, StoredLog } from "../../src/raft/types.ts"
import { decodeMemberChange, type MemberChange } from "../../src/store/replicated/member-changes.ts"
import { nodeIdOf, type SimServer } from "./server.ts"
import type { ClusterView } from "./cluster-view.ts"
import { entriesOf } from "./oracle/observed-server.ts"

const SERVERS_MAX = 7
const VOTERS_MAX = 5

export class Operator {
  private readonly cluster: ClusterView

  constructor(cluster: ClusterView) {
    this.cluster = cluster
  }

  /** Proposes one member change to the leader. */
  changeMembers(): void {
    const { cluster } = this
    const { random, oracle } = cluster
    const leader = cluster.servers.find((server) => server.isLeader && !server.paused)
    if (leader === undefined) return
    const { voters, learners } = oracle.committedLog.configurations.last
    const gone = [...voters, ...learners].filter((id) => cluster.server(id) === undefined)
    const roll = random.below(10)
    if (gone.length > 0 && roll < 5) return this.remove(leader, random.pick(gone))
    const ready = [...learners].filter((id) => cluster.server(id) !== undefined)
    if (ready.length > 0 && roll < 7) return this.propose(leader, "addNode", random.pick(ready))
    const small = voters.size + learners.size < VOTERS_MAX && cluster.servers.length < SERVERS_MAX
    if (small && roll < 9) return this.propose(leader, "addLearnerNode", cluster.spare().id)
    if (voters.size + learners.size > 1) this.remove(leader, random.pick([...voters, ...learners]))
  }

  /** Refuses a removal, as the daemon does, if the remaining live voters would not form a majority. */
  private remove(leader: SimServer, node: NodeId): void {
    const { servers, oracle, situations } = this.cluster
    const voters = [...oracle.committedLog.configurations.last.voters].filter((id) => id !== node)
    const alive = voters.filter((id) => servers.some((server) => server.id === id))
    if (2 * alive.length > voters.length) this.propose(leader, "removeNode", node)
    else situations.add("member change refused")
  }

  private propose(leader: SimServer, type: MemberChange["type"], node: NodeId): void {
    const { cluster } = this
    leader.do(`is asked to ${type}`, node, (driver) => {
      const refusal = driver.proposeMemberChange({ type, id: node, nodeId: nodeIdOf(node) }, () => {})
      if (refusal) cluster.situations.add("member change refused")
    })
  }

  transfer(): void {
    const { random, servers, oracle, situations } = this.cluster
    const leader = servers.find((server) => server.isLeader && !server.paused)
    const to = random.pick([...oracle.committedLog.configurations.last.voters])
    if (leader === undefined || leader.id === to) return
    leader.do("is asked to hand over to", to, (driver) => driver.transfer(to))
    this.cluster.events.schedule(1_000, () => {
      if (this.cluster.server(to)?.isLeader) situations.add("leadership transferred")
    })
  }

  /** Loses a disk: its server never returns. A server with a new id may replace it. */
  loseDisk(): void {
    const { cluster } = this
    const victim = cluster.random.pick(cluster.servers)
    if (!this.hasMajorityWithout(victim.id)) return
    cluster.situations.add("disk lost, server replaced")
    cluster.destroy(victim, "its disk is lost")
  }

  /** Stops removed servers that are in no configuration in use. */
  stopRemovedServers(): void {
    const { cluster } = this
    for (const server of [...cluster.servers]) {
      if (!cluster.oracle.committedLog.configurations.removed.has(server.id)) continue
      if (this.configurations().some(({ voters }) => voters.includes(server.id))) continue
      cluster.destroy(server, "is stopped")
    }
  }

  /** Whether every configuration in use keeps a majority of its disks without this server. */
  private hasMajorityWithout(victim: NodeId): boolean {
    const left = new Set(this.cluster.servers.map(({ id }) => id))
    left.delete(victim)
    return this.configurations().every(({ voters }) => {
      return voters.length === 0 || 2 * voters.filter((id) => left.has(id)).length > voters.length
    })
  }

  /** Configurations in force on any server, and those that uncommitted entries of any log lead to. */
  private configurations(): { voters: readonly NodeId[] }[] {
    const { committedLog } = this.cluster.oracle
    return [
      { voters: [...committedLog.configurations.last.voters] },
      ...this.cluster.servers
        .filter((server) => !committedLog.configurations.removed.has(server.id))
        .flatMap(({ disk, raft }) => {
          const unapplied = (log: StoredLog) => entriesOf(log, Math.max(log.firstIndex(), disk.applied.index + 1))
          const logs = raft === null ? [disk] : [disk, raft.log]
          return [disk.members, ...logs.flatMap((log) => pending(disk.members.voters, unapplied(log)))]
        }),
    ]
  }
}

function pending(before: readonly NodeId[], log: readonly Entry[]): { voters: readonly NodeId[] }[] {
  let voters = before
  return log
    .filter(({ type }) => type === "memberChange")
    .map(decodeMemberChange)
    .map(({ type, id }) => {
      voters = [...voters.filter((other) => other !== id), ...(type === "addNode" ? [id] : [])]
      return { voters }
    })
}
