/** The ports that containers publish with `-p` and `-P`. Docker leads them to the interface on docker_gwbridge. */
import type { StateFiles } from "../../../agent/host/state-file.ts"
import { keepOnly } from "../../../base/collections.ts"
import { removePortTranslation } from "../../../kernel/gateway-bridge/linux-gateway-bridge.ts"
import { listOf } from "../../../base/name-list.ts"
import { isLoopbackOnly } from "../../../model/ports/port-mapping.ts"
import { accessOfLabels, unlimitedPorts } from "../../../model/services/from-labels.ts"
import { PROTOCOL } from "../../../packets/fields.ts"
import type { DockerContainer } from "../docker-api.ts"
import { GWBRIDGE, type PluginContext } from "../host.ts"
import type { LocalContainers } from "../names/local-containers.ts"
import { SavedState } from "../saved-state.ts"
import { newProblem, type Problem } from "../../../model/problem.ts"
import type { PortBinding } from "./gateway-ports.ts"

export class DockerPorts {
  /** The published TCP ports of each container, by namespace. They do not change while it runs. */
  readonly #tcpPorts = new Map<string, number[]>()

  constructor(
    private readonly context: Pick<PluginContext, "state" | "node" | "dataplane">,
    private readonly containers: Pick<LocalContainers, "inSandbox">,
  ) {}

  /** Call before answering Join. */
  joined(sandbox: string, portMap: readonly PortBinding[]): void {
    this.#tcpPorts.set(
      sandbox,
      portMap.flatMap(({ Proto, Port }) => (Proto === PROTOCOL.tcp ? Port : [])),
    )
    this.update()
  }

  /** Passes the containers to the data plane. The ports of those that have joined an earlier daemon come from the API. */
  update(): void {
    const { state, dataplane } = this.context
    const bySandbox = bindingsBySandbox(state)
    keepOnly(this.#tcpPorts, bySandbox)
    const containers = Array.from(bySandbox, ([sandbox, bindings]) => {
      const tcpPorts = this.#tcpPorts.get(sandbox) ?? this.#inspectedPorts(sandbox)
      return [sandbox, { endpointIds: bindings.map(({ id }) => id), tcpPorts }] as const
    })
    dataplane.gatewayBridge.setContainers(new Map(containers))
  }

  problems(): Problem[] {
    return [...this.#besideSources(), ...this.#proxiedIpv6()]
  }

  /** Warns of the ports that Docker publishes beside those of a service with the label `publish-from`. */
  #besideSources(): Problem[] {
    const { state, node } = this.context
    return [...bindingsBySandbox(state)].flatMap(([sandbox, bindings]) => {
      const endpoint = node.clusterState.endpoints.get(bindings[0]!.id)
      const { publish, publishFrom } = accessOfLabels(endpoint?.labels)
      const ports = Object.entries(this.containers.inSandbox(sandbox)?.NetworkSettings.Ports ?? {})
      const open = ports.flatMap(([port, hosts]) => (hosts?.some(({ HostIp }) => !isLoopbackOnly(HostIp)) ? port : []))
      // The labels of services have a warning of their own for a list without any port.
      if (!publishFrom || !publish?.length || open.length === 0) return []
      return unlimitedPorts(endpoint!, `Docker's published ${listOf(open)}`)
    })
  }

  /** Warns of containers on a network with IPv6 whose IPv6 clients come through Docker's proxy. */
  #proxiedIpv6(): Problem[] {
    const { state, node, dataplane } = this.context
    if (dataplane.gatewayBridge.families.includes(6)) return []
    return [...bindingsBySandbox(state)].flatMap(([sandbox, bindings]) => {
      const endpoint = bindings.map(({ id }) => node.clusterState.endpoints.get(id)).find((each) => each?.ip6)
      const container = this.containers.inSandbox(sandbox)
      if (!endpoint || !container || !usesIpv6Proxy(container)) return []
      const message = `container ${container.Name} sees all IPv6 clients of its published ports as one private IPv4 address, because ${GWBRIDGE} has no IPv6`
      const hint = `create ${GWBRIDGE} with IPv6, as \`ovl explain docker_ipv6_proxied\` shows, or publish on 0.0.0.0 only`
      return newProblem("docker_ipv6_proxied", { message, hint, tenant: endpoint.tenant })
    })
  }

  #inspectedPorts(sandbox: string): number[] | null {
    const container = this.containers.inSandbox(sandbox)
    if (!container) return null
    const published = Object.entries(container.NetworkSettings.Ports ?? {}).filter(([, hosts]) => hosts?.length)
    const ports = published.flatMap(([port]) => (port.endsWith("/tcp") ? Number.parseInt(port, 10) : []))
    if (ports.length > 0) this.#tcpPorts.set(sandbox, ports)
    return ports
  }
}

function bindingsBySandbox({ bindings }: SavedState) {
  const joined = bindings.values().filter(({ sandbox }) => sandbox !== null)
  return Map.groupBy(joined, ({ sandbox }) => sandbox!)
}

/** A container that has a gateway on another network publishes its ports there. */
function usesIpv6Proxy({ NetworkSettings: { Networks, Ports } }: DockerContainer): boolean {
  if (Object.values(Networks).some(({ Gateway, IPv6Gateway }) => Gateway || IPv6Gateway)) return false
  return Object.values(Ports ?? {}).some((hosts) =>
    hosts?.some(({ HostIp }) => HostIp.includes(":") && HostIp !== "::1"),
  )
}

/** Removes ovl's translation of published ports from all containers. It needs no daemon. */
export function removePortTranslations(stateFiles: StateFiles): void {
  for (const sandbox of bindingsBySandbox(new SavedState(stateFiles)).keys()) removePortTranslation(sandbox)
}
