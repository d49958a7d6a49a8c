/** Tracks the node records, to tell whether the cluster is big and which nodes have a unique short id. */
import type { Change } from "../../model/cluster-state.ts"
import { SHORT_ID_DIGITS } from "./short-ids.ts"

/** A cluster with more clients than this is big. */
export const BIG_CLUSTER_ABOVE_CLIENTS = 1_000

export class ClusterSize {
  readonly bigAboveClients: number
  readonly #clients = new Set<string>()
  /** The ids of all nodes, by their first digits. */
  readonly #ids = new Map<string, string[]>()

  constructor(bigAboveClients = BIG_CLUSTER_ABOVE_CLIENTS) {
    this.bigAboveClients = bigAboveClients
  }

  get isBig(): boolean {
    return this.#clients.size > this.bigAboveClients
  }

  /** Returns the first digits of a node's id, or undefined if another node's id starts with the same digits. */
  shortId(nodeId: string): string | undefined {
    const short = nodeId.slice(0, SHORT_ID_DIGITS)
    const ids = this.#ids.get(short)
    return ids?.length === 1 && ids[0] === nodeId ? short : undefined
  }

  apply({ snapshot, changes }: { snapshot: boolean; changes: readonly Change[] }): void {
    if (snapshot) for (const each of [this.#clients, this.#ids]) each.clear()
    for (const { type, id, value } of changes) {
      if (type !== "node") continue
      const isInCluster = value?.state === "member"
      this.#clients[isInCluster && value.role === "client" ? "add" : "delete"](id)
      const short = id.slice(0, SHORT_ID_DIGITS)
      const others = this.#ids.get(short)?.filter((each) => each !== id) ?? []
      if (value || others.length > 0) this.#ids.set(short, value ? [...others, id] : others)
      else this.#ids.delete(short)
    }
  }
}
