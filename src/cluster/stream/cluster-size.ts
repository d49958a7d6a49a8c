/** Follows the nodes of the catalog: whether they make a big cluster, and which of them have a short id. */
import type { Change } from "../../model/catalog.ts"
import { knowsFeature } from "../../model/features.ts"
import { SHORT_ID_DIGITS } from "./short-ids.ts"

/** A cluster with more clients is big, if all its members know the feature `big_cluster`. */
export const BIG_CLUSTER_ABOVE_CLIENTS = 1_000

export class ClusterSize {
  readonly bigAboveClients: number
  readonly #clients = new Set<string>()
  readonly #olderMembers = new Set<string>()
  /** The ids of all nodes, by their first digits. */
  readonly #ids = new Map<string, string[]>()

  constructor(bigAboveClients = BIG_CLUSTER_ABOVE_CLIENTS) {
    this.bigAboveClients = bigAboveClients
  }

  get isBig(): boolean {
    return this.#clients.size > this.bigAboveClients && this.#olderMembers.size === 0
  }

  /** The first digits of a node's id; undefined if another node has them too. */
  shortId(nodeId: string): string | undefined {
    const short = nodeId.slice(0, SHORT_ID_DIGITS)
    const ids = this.#ids.get(short)
    return ids?.length === 1 && ids[0] === nodeId ? short : undefined
  }

  apply({ snapshot, changes }: { snapshot: boolean; changes: readonly Change[] }): void {
    if (snapshot) for (const each of [this.#clients, this.#olderMembers, this.#ids]) each.clear()
    for (const { type, id, value } of changes) {
      if (type !== "node") continue
      const isMember = value?.state === "member"
      this.#clients[isMember && value.role === "client" ? "add" : "delete"](id)
      this.#olderMembers[isMember && !knowsFeature(value.version, "big_cluster") ? "add" : "delete"](id)
      const short = id.slice(0, SHORT_ID_DIGITS)
      const others = this.#ids.get(short)?.filter((each) => each !== id) ?? []
      if (value || others.length > 0) this.#ids.set(short, value ? [...others, id] : others)
      else this.#ids.delete(short)
    }
  }
}
