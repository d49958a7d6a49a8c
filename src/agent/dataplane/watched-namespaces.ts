/** The namespaces in which this node has objects: those of its networks and those of its workloads. */
import type { NamespacePath } from "../../model/dataplane.ts"

export class WatchedNamespaces {
  #hidden = ""
  #workloads: ReadonlySet<NamespacePath> | null = null
  #all: ReadonlySet<NamespacePath> = new Set()

  /** Returns the same set for the same `hidden` paths and the identical `workloads`. */
  of(hidden: readonly NamespacePath[], workloads: ReadonlySet<NamespacePath>): ReadonlySet<NamespacePath> {
    const text = hidden.join()
    if (text !== this.#hidden || workloads !== this.#workloads) this.#all = workloads.union(new Set(hidden))
    this.#hidden = text
    this.#workloads = workloads
    return this.#all
  }
}
