/** Two hosts and their router on one link, and the saved states that scenarios start from. */
import { existsSync, mkdirSync, renameSync } from "node:fs"
import { join } from "node:path"
import { scratchDirectory } from "../support/host.ts"
import { dropOutdated, VM_CACHE } from "./cache.ts"
import { Guest, type MachineOptions } from "./guest.ts"
import { debianImage } from "./image.ts"
import { Link } from "./link.ts"
import { packageMedia } from "./media.ts"

/** `booted`: Debian without ovl. `cluster`: what the scenario `install` leaves. */
export type SavedState = "booted" | "cluster"

export class Site {
  readonly server: Guest
  readonly client: Guest
  readonly router: Guest
  readonly link: Link
  /** The duration of a scenario that watches the hosts over time. */
  readonly minutes: number
  readonly #stateIds: Record<SavedState, string>

  /** Builds what the cache lacks. Starts no machine. */
  constructor(program: string, minutes: number) {
    this.minutes = minutes
    const image = debianImage()
    const media = packageMedia(program)
    const directory = scratchDirectory().path
    this.link = new Link(join(directory, "link"))
    const hardware = { image, media: media.disk, link: this.link, directory }
    this.server = new Guest("host-a", "192.168.1.51", hardware)
    this.client = new Guest("host-b", "192.168.1.52", hardware)
    this.router = new Guest("router", "192.168.1.1", hardware)
    this.#stateIds = { booted: image.id, cluster: `${image.id}-${media.id}` }
  }

  onHosts<T>(action: (host: Guest) => Promise<T>): Promise<T[]> {
    return Promise.all([this.server, this.client].map(action))
  }

  has(state: SavedState): boolean {
    return existsSync(this.directoryOf(state))
  }

  directoryOf(state: SavedState): string {
    return join(VM_CACHE, `${state}-${this.#stateIds[state]}`)
  }

  async save(state: SavedState): Promise<void> {
    if (this.has(state)) return
    dropOutdated(state, this.#stateIds[state])
    const partial = `${this.directoryOf(state)}.part`
    mkdirSync(partial)
    await this.#onAll((guest) => guest.suspend(partial))
    renameSync(partial, this.directoryOf(state))
  }

  /** Null boots new machines with these options. To count instructions, only the server's machine starts. */
  async start(state: SavedState | null, options: MachineOptions & { isAlone?: boolean }): Promise<void> {
    // All first: a machine of the former scenario must not talk to one of this.
    await this.#onAll((guest) => guest.cutPower())
    if (options.isAlone || options.countsInstructions) return this.server.create(options)
    await this.#onAll((guest) => (state === null ? guest.create(options) : guest.resume(this.directoryOf(state))))
  }

  async close(): Promise<void> {
    await this.#onAll((guest) => guest.cutPower())
    this.link.close()
  }

  async #onAll(action: (guest: Guest) => Promise<void>): Promise<void> {
    await Promise.all([this.server, this.client, this.router].map(action))
  }
}
