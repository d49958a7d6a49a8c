/** Keeps the directory of servers in line with the node records in the store. */
import type { ServerDirectory } from "../../agent/servers/server-directory.ts"
import { nodeRecords, serverRecords } from "../../cluster/nodes/node-records.ts"
import type { NodeRecord } from "../../model/node.ts"
import { recordsPrefix } from "../../model/resources.ts"
import type { Replication } from "../../store/replication.ts"
import type { Store, Wait } from "../../store/store.ts"
import type { ServerMesh } from "./server-mesh.ts"

export interface KnownServersOptions {
  store: Store
  replication: Replication
  directory: ServerDirectory
  mesh: ServerMesh
  onUpdate?: (servers: readonly NodeRecord[]) => void
}

/** Follows changes at once. Call `update` for the present state. */
export class KnownServers {
  readonly #options: KnownServersOptions
  readonly #unlisten: () => void
  #wait: Wait | null = null
  #servers: NodeRecord[] | null = null
  #closed = false

  constructor(options: KnownServersOptions) {
    this.#options = options
    this.#unlisten = options.replication.onChange(() => this.update())
    this.#watchNodes()
  }

  update(): void {
    const { store, replication, directory, mesh, onUpdate } = this.#options
    const members = replication.status().members.flatMap(({ nodeId }) => nodeRecords(store).get(nodeId) ?? [])
    // Joined servers are connected before they become Raft members, so that the first message need not wait.
    const servers = [...new Set([...serverRecords(store), ...members])]
    if (!Bun.deepEquals(servers, this.#servers)) {
      this.#servers = servers
      directory.update(servers, () => nodeRecords(store).values())
      mesh.searchSoon()
    }
    onUpdate?.(servers)
  }

  close(): void {
    this.#closed = true
    this.#wait?.cancel()
    this.#unlisten()
  }

  #watchNodes(): void {
    if (this.#closed) return
    this.#wait = this.#options.store.waitFor({ prefix: recordsPrefix("nodes") }, () => {
      // The store may have applied further revisions, which `nodeRecords` gets next. Before that it would read all nodes.
      queueMicrotask(() => {
        if (!this.#closed) this.update()
        this.#watchNodes()
      })
    })
  }
}
