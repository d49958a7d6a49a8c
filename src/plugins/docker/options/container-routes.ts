/**
 * The routes of a container that is starting. Its endpoints get their namespace in the catalog only once it runs, and its
 * first packets would leave by docker_gwbridge.
 */
import { HOST_NAMESPACE } from "../../../model/kernel/dataplane.ts"
import type { PluginContext } from "../host.ts"
import { JOINING_MAX_MS, JOINING_POLL_MS } from "./container-egress.ts"

export class ContainerRoutes {
  readonly #c: PluginContext
  /** By endpoint: until when its namespace is polled, on the monotonic clock. */
  readonly #joining = new Map<string, { sandbox: string; end: number }>()
  #timer: ReturnType<typeof setTimeout> | undefined

  constructor(context: PluginContext) {
    this.#c = context
  }

  /** Call before answering Join. Before version 28, Docker creates the namespace later, and calls no plugin then. */
  joined(endpointId: string, sandbox: string): void {
    const { catalog } = this.#c.node
    const [route] = catalog.routesOf(catalog.endpoints.get(endpointId)?.networkId ?? "")
    if (!route) return
    this.#joining.set(endpointId, { sandbox, end: performance.now() + JOINING_MAX_MS })
    this.update()
  }

  /** Call when Docker has connected a container, before its command starts. */
  update(): void {
    clearTimeout(this.#timer)
    if (this.#joining.size === 0) return
    const { catalog } = this.#c.node
    for (const [id, { end }] of this.#joining)
      if (catalog.endpoints.get(id)?.netns !== HOST_NAMESPACE || performance.now() > end) this.#joining.delete(id)
    this.#c.dataplane.routing.setStarting(new Map([...this.#joining].map(([id, { sandbox }]) => [id, sandbox])))
    if (this.#joining.size > 0) this.#timer = setTimeout(() => this.update(), JOINING_POLL_MS)
  }

  close(): void {
    clearTimeout(this.#timer)
  }
}
