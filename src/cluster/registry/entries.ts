/** The instances and checks of one node, and the rules that tie a check to its instance. */
import * as z from "zod"
import { addToGroup, deleteFromGroup } from "../../base/collections.ts"
import { OvlError } from "../../base/errors.ts"
import {
  type CheckSpec,
  checkSpecSchema,
  INSTANCE_CHECKS_MAX,
  instanceRecordSchema,
  NODE_ENTRIES_MAX,
  type ServiceDefinition,
} from "../../model/registry/records.ts"

/**
 * A pending change of a node's service instances and checks takes no further request once it has this many entries, or
 * CHANGE_FULL_CHARS. Even after the largest request, such a change fits into one transaction.
 */
export const CHANGE_FULL_ENTRIES = 128
const CHANGE_FULL_CHARS = 524_288

/** Pairs of an ID and its new value; null removes the entry. */
export const entriesChangeSchema = z.strictObject({
  instances: z.array(z.tuple([z.string(), instanceRecordSchema.shape.service.nullable()])),
  checks: z.array(z.tuple([z.string(), checkSpecSchema.nullable()])),
})
export type EntriesChange = z.output<typeof entriesChangeSchema>

export interface Counts {
  instances: number
  checks: number
}

export interface EntriesReader {
  readonly counts: Counts
  instance(id: string): ServiceDefinition | undefined
  check(id: string): CheckSpec | undefined
  /** Returns the IDs of an instance's checks, or of the node's own checks if `serviceId` is empty. */
  checkIdsOf(serviceId: string): string[]
}

/** Holds all registry entries of a node. If constructed with a `base`, it holds only the changes to that base. */
export class Entries implements EntriesReader {
  /** The instances by ID. A null value, which occurs only with a base, marks a removed instance. */
  readonly instances = new Map<string, ServiceDefinition | null>()
  readonly checks = new Map<string, CheckSpec | null>()
  readonly counts: Counts
  /** The IDs in `checks`, by their `ServiceID`. */
  readonly #checkIds = new Map<string, Set<string>>()
  #chars = 0

  constructor(private readonly base?: EntriesReader) {
    this.counts = { instances: 0, checks: 0, ...base?.counts }
  }

  get isEmpty(): boolean {
    return this.instances.size + this.checks.size === 0
  }

  get isFull(): boolean {
    return this.instances.size + this.checks.size >= CHANGE_FULL_ENTRIES || this.#chars >= CHANGE_FULL_CHARS
  }

  get change(): EntriesChange {
    return { instances: [...this.instances], checks: [...this.checks] }
  }

  instance(id: string): ServiceDefinition | undefined {
    return this.instances.has(id) ? (this.instances.get(id) ?? undefined) : this.base?.instance(id)
  }

  check(id: string): CheckSpec | undefined {
    return this.checks.has(id) ? (this.checks.get(id) ?? undefined) : this.base?.check(id)
  }

  checkIdsOf(serviceId: string): string[] {
    const unchanged = this.base?.checkIdsOf(serviceId).filter((id) => !this.checks.has(id)) ?? []
    return [...unchanged, ...(this.#checkIds.get(serviceId) ?? [])]
  }

  /** Whether this change writes an instance or a check that the given change removes. */
  restoresAnyOf({ instances, checks }: Entries): boolean {
    const hasInstance = this.instances.keys().some((id) => instances.get(id) === null)
    return hasInstance || this.checks.keys().some((id) => checks.get(id) === null)
  }

  /** Returns the instance with this ID. Errors: `registration_not_found`. */
  requireInstance(id: string): ServiceDefinition {
    const service = this.instance(id)
    if (service) return service
    throw notRegistered("service", id)
  }

  /** Adds or replaces an instance. An equal definition changes nothing. Errors: `registry_full`. */
  putInstance(service: ServiceDefinition): void {
    const before = this.instance(service.ID)
    if (Bun.deepEquals(before, service)) return
    if (!before && this.counts.instances >= NODE_ENTRIES_MAX)
      throw registryFull("the node", `${NODE_ENTRIES_MAX} instances`)
    // If the service's name changes, its checks are rewritten too, because the store indexes a check under that name.
    if (before && before.Service !== service.Service)
      for (const id of this.checkIdsOf(service.ID)) this.#setCheck(id, this.check(id)!)
    this.#setInstance(service.ID, service)
  }

  /**
   * Adds or replaces a check. An equal check changes nothing. Errors: `registration_not_found` if the check's instance
   * is missing, `registry_full`.
   */
  putCheck(spec: CheckSpec): void {
    const { CheckID, ServiceID } = spec.check
    const before = this.check(CheckID)
    if (Bun.deepEquals(before, spec)) return
    if (!before && this.counts.checks >= NODE_ENTRIES_MAX) throw registryFull("the node", `${NODE_ENTRIES_MAX} checks`)
    if (ServiceID !== "" && before?.check.ServiceID !== ServiceID) {
      this.requireInstance(ServiceID)
      if (this.checkIdsOf(ServiceID).length >= INSTANCE_CHECKS_MAX)
        throw registryFull(`service ${JSON.stringify(ServiceID)}`, `${INSTANCE_CHECKS_MAX} checks`)
    }
    this.#setCheck(CheckID, spec)
  }

  /** Removes an instance together with its checks. */
  removeInstance(id: string): void {
    if (!this.instance(id)) return
    for (const checkId of this.checkIdsOf(id)) this.#setCheck(checkId, null)
    this.#setInstance(id, null)
  }

  removeCheck(id: string): void {
    if (this.check(id)) this.#setCheck(id, null)
  }

  /**
   * Applies a change without validating it. The change must have been built by the put and remove methods of `Entries`.
   */
  apply({ instances, checks }: EntriesChange): void {
    for (const [id, service] of instances) this.#setInstance(id, service)
    for (const [id, spec] of checks) this.#setCheck(id, spec)
  }

  #setInstance(id: string, service: ServiceDefinition | null): void {
    this.counts.instances += Number(service !== null) - Number(this.instance(id) !== undefined)
    this.#set(this.instances, id, service)
  }

  #setCheck(id: string, spec: CheckSpec | null): void {
    this.counts.checks += Number(spec !== null) - Number(this.check(id) !== undefined)
    const former = this.checks.get(id)?.check.ServiceID
    if (former !== undefined) deleteFromGroup(this.#checkIds, former, id)
    if (spec) addToGroup(this.#checkIds, spec.check.ServiceID, id)
    this.#set(this.checks, id, spec)
  }

  #set<T>(map: Map<string, T | null>, id: string, value: T | null): void {
    if (this.base) this.#chars += JSON.stringify(value).length
    if (value || this.base) map.set(id, value)
    else map.delete(id)
  }
}

export function notRegistered(what: "service" | "check", id: string): OvlError {
  // The message uses Consul's exact words, because Nomad searches for them.
  return new OvlError("registration_not_found", `Unknown ${what} ID ${JSON.stringify(id)}`)
}

export function registryFull(what: string, limit: string): OvlError {
  return new OvlError("registry_full", `cannot register: ${what} already has ${limit}`)
}
