/** What the screens have in common. */
import type { ClusterActivity } from "./activity.ts"
import type { Cluster } from "./cluster.ts"

export type Selection =
  | { kind: "host"; name: string }
  | { kind: "network"; name: string }
  | { kind: "endpoint"; name: string; network: string }
  /** The VXLAN device of a network on the host of this name. */
  | { kind: "tunnel"; name: string; network: string }

export interface View {
  cluster: Cluster
  activity: ClusterActivity
  /** By the network's name. */
  hues: Map<string, number>
  selection: Selection | null
  /** Shows the details beside the map. */
  select(selection: Selection | null): void
  /** Opens the screen that follows a packet. */
  follow(from: string, to?: string): void
  /** Names the hosts whose rates are needed. */
  draw(hosts: readonly string[]): void
}
