/** What clients, the operator and snapshot transfers use of a simulated cluster. */
import type { NodeId } from "../../src/raft/types.ts"
import type { SeededRandom } from "../support/seeded-random.ts"
import type { SituationCounts } from "./coverage.ts"
import type { EventQueue } from "./event-queue.ts"
import type { Oracle } from "./oracle/oracle.ts"
import type { Plan } from "./plan.ts"
import type { SimServer } from "./server.ts"

export interface ClusterView {
  readonly events: EventQueue
  readonly random: SeededRandom
  readonly plan: Plan
  readonly situations: SituationCounts
  readonly oracle: Oracle
  readonly servers: readonly SimServer[]
  readonly steps: number
  readonly faultsStopped: boolean
  server(id: NodeId): SimServer | undefined
  /** A running server that is not a member yet. */
  spare(): SimServer
  /** Removes a server together with its disk. */
  destroy(server: SimServer, why: string): void
}
