/** The services that programs have registered through Consul's API, with their checks. */
import { send } from "./api.ts"

export interface RegistryCheck {
  Node: string
  CheckID: string
  Name: string
  Status: string
  Notes: string
  Output: string
  /** The id of the checked instance. It is empty for a check of the node. */
  ServiceID: string
}

export interface RegistryInstance {
  Node: string
  Address: string
  ServiceID: string
  ServiceName: string
  ServiceAddress: string
  ServicePort: number
  ServiceTags: string[]
}

export interface Registry {
  instances: RegistryInstance[]
  checks: RegistryCheck[]
}

/** A filter for registered instances. Consul's catalog also lists ovl's own services, and the servers as `consul`. */
const REGISTERED = 'ServiceID not matches "^ovl:" and ServiceID != "consul"'
/** The most requests at a time. A browser has six connections to a host, and the rest of the page needs some. */
const REQUESTS_AT_ONCE = 3

/**
 * Reads the registered instances and their checks. No API path lists all instances, so they are read service by
 * service, and again only after a change of Consul's catalog.
 */
export class RegistryReader {
  #index: string | null = null
  #instances: RegistryInstance[] = []

  async read(tenant: string): Promise<Registry> {
    const query = new URLSearchParams({ stale: "", tenant, filter: REGISTERED })
    const get = (path: string) => send("GET", `/v1/${path}?${query}`)
    const list = await get("catalog/services")
    const index = list.headers.get("x-consul-index")
    const names = Object.keys((await list.json()) as object)
    if (names.length === 0) return { instances: [], checks: [] }
    if (index === null || index !== this.#index) {
      const instancesOf = async (name: string) =>
        (await (await get(`catalog/service/${encodeURIComponent(name)}`)).json()) as RegistryInstance[]
      const instances: RegistryInstance[] = []
      // Consul's catalog looks names up without regard to case, so each name is requested only once.
      const waiting = [...new Set(names.map((name) => name.toLowerCase()))]
      while (waiting.length > 0)
        instances.push(...(await Promise.all(waiting.splice(0, REQUESTS_AT_ONCE).map(instancesOf))).flat())
      this.#index = index
      this.#instances = instances
    }
    return { instances: this.#instances, checks: (await (await get("health/state/any")).json()) as RegistryCheck[] }
  }
}
