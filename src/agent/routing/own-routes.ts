/**
 * Remembers the routes, and the prefixes of other nodes, to which this host has had a specific kernel route. When the
 * kernel route to a LAN or a VPN is gone, its packets must not go to the internet, not even after a reboot without it.
 */
import * as z from "zod"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"
import { parseIp, parseSubnet, subnetContains } from "../../model/addresses/ip.ts"

const fileSchema = z.object({
  routeIds: z.array(z.string()),
  sidePrefixes: z.array(z.union([z.cidrv4(), z.cidrv6()])).optional(),
})

export class OwnRoutes {
  readonly #ids: Set<string>
  #sidePrefixes: string[]
  readonly #file: StateFile<z.infer<typeof fileSchema>>

  constructor(stateFiles: StateFiles) {
    const content = () =>
      this.#ids.size + this.#sidePrefixes.length > 0
        ? { routeIds: [...this.#ids], sidePrefixes: this.#sidePrefixes }
        : null
    this.#file = stateFiles.open(STATE_FILES.ownRoutes, fileSchema, { content })
    const saved = this.#file.load()
    this.#ids = new Set(saved?.routeIds)
    this.#sidePrefixes = saved?.sidePrefixes ?? []
  }

  /** The ids of the remembered routes. The returned set reflects later changes. */
  get ids(): ReadonlySet<string> {
    return this.#ids
  }

  add(id: string): void {
    if (this.#ids.has(id)) return
    this.#ids.add(id)
    this.#file.changed()
  }

  keepOnly(routes: ReadonlyMap<string, unknown>): void {
    const removed = [...this.#ids].filter((id) => !routes.has(id))
    for (const id of removed) this.#ids.delete(id)
    if (removed.length > 0) this.#file.changed()
  }

  /** Adds the prefixes that were found, forgets those that contain none of the peers' addresses, and returns the rest. */
  keepSidePrefixes(found: readonly string[], peers: readonly string[]): readonly string[] {
    const hasPeer = (prefix: string) => peers.some((peer) => subnetContains(parseSubnet(prefix), parseIp(peer)!))
    const former = this.#sidePrefixes
    this.#sidePrefixes = [...found, ...former.filter((prefix) => !found.includes(prefix) && hasPeer(prefix))].sort()
    if (!Bun.deepEquals(former, this.#sidePrefixes)) this.#file.changed()
    return this.#sidePrefixes
  }
}
