/**
 * The registry's records in a server's memory, decoded once and kept up to date by a watch of the store. A value is
 * replaced when it changes, never modified, so a reader may keep it across turns of the event loop.
 */
import { decode } from "../../../cluster/records.ts"
import { takeTurn } from "../../../linux/runtime/slices.ts"
import { RecordIndex } from "../../../model/endpoints/endpoint-index.ts"
import { foldName } from "../../../model/names.ts"
import { entryId, REGISTRY_PREFIX } from "../../../model/registry/keys.ts"
import type { CheckRecord, ExternalRecord, InstanceRecord } from "../../../model/registry/records.ts"
import { recordsPrefix } from "../../../model/resources.ts"
import type { Entry, Store } from "../../../store/store.ts"
import { type Check, indexesOf, type NodeJson, nodeJson, type ServiceJson } from "./formats.ts"

/** The most records that are loaded in one turn of the event loop. */
const LOAD_PAGE_MAX_ENTRIES = 128

export interface RegisteredInstance {
  id: string
  nodeId: string
  service: ServiceJson
}

interface RegisteredCheck {
  id: string
  nodeId: string
  check: Check
}

export class RegistryReplica {
  readonly instances = new Map<string, RegisteredInstance>()
  /** The instances by the folded name of their service and, in `byNode`, by the id of their node. */
  readonly byName = new RecordIndex<RegisteredInstance>()
  readonly byNode = new RecordIndex<RegisteredInstance>()
  readonly externals = new Map<string, NodeJson>()
  /** Resolves when all records are loaded; read nothing before that. It rejects with the store's errors. */
  readonly loaded: Promise<void>
  /** True once the watch has ended, as at a restore. The replica is then of no further use. */
  isEnded = false
  readonly #checks = new Map<string, RegisteredCheck>()
  readonly #checksByOwner = new RecordIndex<RegisteredCheck>()
  readonly #onNodeChange: (nodeId: string) => void
  /** The function that stores each kind of record, by the prefix of its keys. `entry` is null after a removal. */
  readonly #setters = Object.entries<(id: string, entry: Entry | null) => void>({
    [recordsPrefix("instances")]: (id, entry) => this.#setInstance(id, entry),
    [recordsPrefix("checks")]: (id, entry) => this.#setCheck(id, entry),
    [recordsPrefix("externals")]: (id, entry) => this.#setExternal(id, entry),
  })

  /** `onNodeChange` is called when an external node or a check of any node has changed. */
  constructor(store: Store, onNodeChange: (nodeId: string) => void) {
    this.#onNodeChange = onNodeChange
    const end = () => {
      this.isEnded = true
      watch.close()
    }
    // The watch starts before the records are loaded, so that it corrects records that change after being loaded.
    const watch = store.watch(
      REGISTRY_PREFIX,
      store.revision,
      ({ events }) => events.forEach(({ key, entry }) => void this.#apply(key, entry)),
      end,
    )
    this.loaded = this.#load(store)
    this.loaded.catch(end)
  }

  /**
   * Returns the checks of `owner`: the id of an instance's record, or `entryId(nodeId, "")` for a node's own checks.
   */
  checksOf(owner: string): Check[] {
    // This loop is several times as fast as `Array.from`, and it runs for every instance of an answer.
    const checks: Check[] = []
    for (const { check } of this.#checksByOwner.get(owner)) checks.push(check)
    return checks
  }

  async #load(store: Store): Promise<void> {
    for (const [prefix] of this.#setters)
      for (let after: string | undefined, more = true; more;) {
        await takeTurn()
        const page = store.range(prefix, { after, limit: LOAD_PAGE_MAX_ENTRIES })
        for (const entry of page.entries) this.#apply(entry.key, entry)
        after = page.entries.at(-1)?.key
        more = page.more
      }
  }

  #apply(key: string, entry: Entry | null): void {
    for (const [prefix, set] of this.#setters) if (key.startsWith(prefix)) set(key.slice(prefix.length), entry)
  }

  #setInstance(id: string, entry: Entry | null): void {
    const index = (change: "add" | "remove", instance: RegisteredInstance) => {
      this.byName[change](foldName(instance.service.Service), instance)
      this.byNode[change](instance.nodeId, instance)
    }
    const before = this.instances.get(id)
    if (before) index("remove", before)
    if (!entry) return void this.instances.delete(id)
    const { nodeId, service } = decode<InstanceRecord>(entry)
    const instance = { id, nodeId, service: { ...service, ...indexesOf(entry) } }
    this.instances.set(id, instance)
    index("add", instance)
  }

  #setCheck(id: string, entry: Entry | null): void {
    const index = (change: "add" | "remove", record: RegisteredCheck) => {
      this.#checksByOwner[change](entryId(record.nodeId, record.check.ServiceID), record)
      if (record.check.ServiceID === "") this.#onNodeChange(record.nodeId)
    }
    const before = this.#checks.get(id)
    if (before) index("remove", before)
    if (!entry) return void this.#checks.delete(id)
    const { nodeId, check } = decode<CheckRecord>(entry)
    const record = { id, nodeId, check: { ...check, ...indexesOf(entry) } }
    this.#checks.set(id, record)
    index("add", record)
  }

  #setExternal(id: string, entry: Entry | null): void {
    if (entry) this.externals.set(id, nodeJson(decode<ExternalRecord>(entry).node, indexesOf(entry)))
    else this.externals.delete(id)
    this.#onNodeChange(id)
  }
}
