/** Tracks which of Docker's containers are paused, from Docker's events and its list of containers. */
import type { ListedContainer } from "./docker-api.ts"

/** The events after which a container is not paused. */
const PAUSE_ENDS: readonly string[] = ["unpause", "start", "destroy"]

export class PausedContainers {
  #ids = new Set<string>()
  /** The containers that have had an event since the running `load` began. Null while none runs. */
  #changedDuringLoad: Set<string> | null = null

  constructor(private readonly onChange: (ids: ReadonlySet<string>) => void) {}

  handle(action: string, id: string): void {
    if (action === "pause") this.#ids.add(id)
    else if (PAUSE_ENDS.includes(action)) this.#ids.delete(id)
    else return
    this.#changedDuringLoad?.add(id)
    this.onChange(this.#ids)
  }

  /** Reads all containers. Call when events may have been missed. An event that arrives meanwhile overrides the list. */
  async load(list: () => Promise<Pick<ListedContainer, "Id" | "State">[]>): Promise<void> {
    const changed = new Set<string>()
    this.#changedDuringLoad = changed
    try {
      const listed = new Set((await list()).filter(({ State }) => State === "paused").map(({ Id }) => Id))
      this.#ids = listed.difference(changed).union(this.#ids.intersection(changed))
      this.onChange(this.#ids)
    } finally {
      if (this.#changedDuringLoad === changed) this.#changedDuringLoad = null
    }
  }
}
