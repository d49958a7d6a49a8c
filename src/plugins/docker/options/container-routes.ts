/**
 * Sets the routes of a container that is starting. Its endpoints get their namespace in the cluster state only once it
 * runs, so its first packets would otherwise leave by docker_gwbridge.
 */
import { isNamespace } from "../../../linux/namespaces.ts"
import { HOST_NAMESPACE } from "../../../model/kernel/dataplane.ts"
import type { PluginContext } from "../host.ts"
import { JOINING_MAX_MS, JOINING_POLL_MS } from "./container-egress.ts"

interface JoiningContainer {
  sandbox: string
  /** When polling of the namespace stops, on the monotonic clock. */
  end: number
  /** False until the namespace exists. The host holds the container's packets meanwhile. */
  hasRoutes: boolean
}

export class ContainerRoutes {
  readonly #c: PluginContext
  /** The starting containers by endpoint id. */
  readonly #joining = new Map<string, JoiningContainer>()
  #timer: ReturnType<typeof setTimeout> | undefined

  constructor(context: PluginContext) {
    this.#c = context
  }

  /**
   * Starts to poll the container's namespace. Call before answering Join. Before version 28, Docker creates the
   * namespace later, and calls no plugin then.
   */
  joined(endpointId: string, sandbox: string): void {
    const { clusterState } = this.#c.node
    const [route] = clusterState.routesOf(clusterState.endpoints.get(endpointId)?.networkId ?? "")
    if (!route) return
    this.#joining.set(endpointId, { sandbox, end: performance.now() + JOINING_MAX_MS, hasRoutes: false })
    this.update()
  }

  /**
   * Passes the starting containers' namespaces to the data plane. Call when Docker has connected a container, before
   * its command starts.
   */
  update(): void {
    clearTimeout(this.#timer)
    if (this.#joining.size === 0) return
    const { dataplane, node } = this.#c
    const now = performance.now()
    for (const [id, container] of this.#joining) {
      if (!container.hasRoutes && isNamespace(container.sandbox))
        Object.assign(container, { hasRoutes: true, end: now + JOINING_MAX_MS })
      if (node.clusterState.endpoints.get(id)?.netns !== HOST_NAMESPACE || now > container.end) this.#joining.delete(id)
    }
    dataplane.routing.setStarting(new Map([...this.#joining].map(([id, { sandbox }]) => [id, sandbox])))
    const unrouted = [...this.#joining.values()].filter(({ hasRoutes }) => !hasRoutes)
    dataplane.containerPorts.setUnrouted(unrouted.map(({ sandbox }) => sandbox))
    if (this.#joining.size > 0) this.#timer = setTimeout(() => this.update(), JOINING_POLL_MS)
  }

  close(): void {
    clearTimeout(this.#timer)
  }
}
