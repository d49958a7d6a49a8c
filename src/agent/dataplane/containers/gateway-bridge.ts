/**
 * Mends the effects of the interface that Docker's containers have on `docker_gwbridge`: it limits TCP segments on the
 * host, and lets published ports reach servers that listen on a network's address. Containers run without either, so a
 * failure is only a warning.
 */
import { Timer } from "../../../base/clock.ts"
import { messageOf } from "../../../base/errors.ts"
import { type Family, familyOf } from "../../../model/addresses/ip.ts"
import { isOfDockerDriver } from "../../../model/endpoints/endpoint-kind.ts"
import { bareAddressesOf, type EndpointRecord } from "../../../model/endpoints/endpoint.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../../model/kernel/dataplane.ts"
import { DOCKER_GATEWAY_BRIDGE } from "../../../model/kernel/edge.ts"
import { GATEWAY_BRIDGE_TABLE, type PortTranslation, type SegmentLimit } from "../../../model/kernel/gateway-bridge.ts"
import { problemOfTenant } from "../../../model/tenants/tenant.ts"
import { hasRemovalOf } from "../../components.ts"
import type { Part, PartContext, PassRequest, Update } from "../part.ts"
import { newProblem, type Problem } from "../../../model/problem.ts"
import { routesAtGateway } from "../../../model/networks/single-interface.ts"

/** The limit applies to all containers of the host, so one network must not make their segments tiny. */
const SHARED_MTU_MIN_BYTES = 1_280
/** Before version 28, Docker creates a container's interfaces after its last call of the driver. */
const POLL_MS = 10
const POLLS_MAX_MS = 10_000

export interface PublishingContainer {
  /** The ids of the container's endpoints, in the order in which they have joined. */
  endpointIds: readonly string[]
  /** The container's published TCP ports. Null means unknown, and keeps the table of an earlier daemon. */
  tcpPorts: readonly number[] | null
}

export interface GatewayBridgeOptions extends Pick<PartContext, "nodeId" | "clusterState" | "clock"> {
  kernel: Pick<PartContext["kernel"], "containerPorts" | "gatewayBridge" | "observeInterface">
  scheduler: Pick<PartContext["scheduler"], "report" | "isStarting">
}

export class GatewayBridge implements Part {
  /** The address families of the bridge. The list is empty while no container of ovl may use the bridge. */
  families: readonly Family[] = []
  #containers: ReadonlyMap<NamespacePath, PublishingContainer> = new Map()
  /** The starting containers that have no interface on the bridge yet, with the end of their polls. */
  readonly #awaited = new Map<NamespacePath, number>()
  readonly #poll: Timer
  /** The state of the last write, for each namespace that has a table. */
  readonly #written = new Map<NamespacePath, SegmentLimit | PortTranslation>()
  readonly #failures = new Map<NamespacePath, string>()

  constructor(private readonly deps: GatewayBridgeOptions) {
    this.#poll = new Timer(deps.clock, () => {
      for (const netns of this.#awaited.keys()) this.refresh(netns)
    })
  }

  /** Sets the containers between Join and Leave, by namespace. Never throws. */
  setContainers(containers: ReadonlyMap<NamespacePath, PublishingContainer>): void {
    const former = this.#containers
    this.#containers = containers
    for (const netns of former.keys()) if (!containers.has(netns)) this.refresh(netns)
    for (const [netns, container] of containers) {
      if (Bun.deepEquals(container, former.get(netns))) continue
      if (container.tcpPorts?.length) this.#awaited.set(netns, this.deps.clock.monotonic() + POLLS_MAX_MS)
      this.refresh(netns)
    }
  }

  /** Corrects a container's table. Call it when Docker may have changed the container's interfaces. Never throws. */
  refresh(netns: NamespacePath): void {
    const { clock, kernel } = this.deps
    const container = this.#containers.get(netns)
    if (container && !container.tcpPorts?.length) return
    const endpoints = this.#endpointsIn(netns)
    this.#write(
      netns,
      () => this.#translationOf(netns, endpoints, container?.tcpPorts ?? []),
      (translation) => kernel.gatewayBridge.translatePorts(netns, translation),
    )
    const isStarting = endpoints.some((endpoint) => endpoint.netns === HOST_NAMESPACE)
    const isLate = clock.monotonic() > (this.#awaited.get(netns) ?? 0)
    if (!isStarting || isLate || this.#written.has(netns) || this.#failures.has(netns)) this.#awaited.delete(netns)
    else this.#poll.setUnlessPending(POLL_MS)
  }

  applyBatch({ changes, localEndpoints }: Update): void {
    const own = localEndpoints.filter(isOfDockerDriver)
    const mayHaveLost = this.families.length > 0 && hasRemovalOf(changes, "endpoint")
    if (own.length > 0 || mayHaveLost) this.#updateHost()
  }

  beginPass({ withHost, namespaces, endpoints }: PassRequest): void {
    if (withHost || namespaces.has(HOST_NAMESPACE)) this.#updateHost()
    const due = new Set([...endpoints.map(({ netns }) => netns), ...(withHost ? this.#failures.keys() : [])])
    for (const netns of due) if (netns && this.#containers.has(netns)) this.refresh(netns)
  }

  problems(): Problem[] {
    return Array.from(this.#failures, ([netns, why]) => {
      const [endpoint] = this.#endpointsIn(netns)
      const effect = endpoint
        ? `the published ports of container ${endpoint.workload} do not reach a server on its network's address`
        : "downloads of Docker's containers may hang on a narrow uplink"
      const message = `${effect}: cannot write the table inet ${GATEWAY_BRIDGE_TABLE}: ${why}`
      const hint = "the kernel needs the modules nft_socket and nft_nat; ovl tries again by itself"
      return problemOfTenant(newProblem("docker_gwbridge_failed", { message, symptom: effect, hint }), endpoint?.tenant)
    })
  }

  close(): void {
    this.#poll.close()
  }

  #updateHost(): void {
    const { clusterState, nodeId, kernel, scheduler } = this.deps
    const endpoints = clusterState.endpointsOfNode(nodeId).filter((each) => this.#hasWayOut(each))
    if (endpoints.length === 0) {
      this.families = []
      const mayExist = scheduler.isStarting || this.#written.has(HOST_NAMESPACE) || this.#failures.has(HOST_NAMESPACE)
      if (mayExist) this.#write(HOST_NAMESPACE, () => null, kernel.gatewayBridge.limitSegments)
      return
    }
    const addresses = kernel.observeInterface(HOST_NAMESPACE, DOCKER_GATEWAY_BRIDGE)?.addresses ?? []
    this.families = addresses.some((each) => familyOf(each) === 6 && !each.startsWith("fe80:")) ? [4, 6] : [4]
    const mtus = endpoints.flatMap(({ networkId }) => clusterState.networks.get(networkId)?.mtu || [])
    const mtu = mtus.length > 0 ? Math.max(Math.min(...mtus), SHARED_MTU_MIN_BYTES) : null
    this.#write(HOST_NAMESPACE, () => ({ mtu }), kernel.gatewayBridge.limitSegments)
  }

  #endpointsIn(netns: NamespacePath): EndpointRecord[] {
    return (
      this.#containers.get(netns)?.endpointIds.flatMap((id) => this.deps.clusterState.endpoints.get(id) ?? []) ?? []
    )
  }

  #hasWayOut(endpoint: EndpointRecord): boolean {
    const network = this.deps.clusterState.networks.get(endpoint.networkId)
    return isOfDockerDriver(endpoint) && !network?.internal && !routesAtGateway(network)
  }

  /** An address on an internal network gets no published port, as in Docker. */
  #translationOf(
    netns: NamespacePath,
    endpoints: readonly EndpointRecord[],
    tcpPorts: readonly number[],
  ): PortTranslation | null {
    const addresses = endpoints.flatMap((each) => (this.#hasWayOut(each) ? bareAddressesOf(each) : []))
    if (addresses.length === 0) return null
    const interfaces = this.deps.kernel.containerPorts.interfacesOf(netns)
    const found = interfaces.find(({ isUp, port }) => isUp && port?.bridge === DOCKER_GATEWAY_BRIDGE)
    return found ? { gateway: { name: found.name, addresses: found.addresses }, addresses, tcpPorts } : null
  }

  /** Writes one namespace's table, and records a failure. A write of an unchanged state counts as a repair. */
  #write<State extends SegmentLimit | PortTranslation>(
    netns: NamespacePath,
    wanted: () => State | null,
    ensure: (state: State | null) => boolean,
  ): void {
    try {
      const state = wanted()
      if (ensure(state) && Bun.deepEquals(state, this.#written.get(netns))) {
        const object = `table inet ${GATEWAY_BRIDGE_TABLE} in ${netns || "the host"}`
        const finding = { object, expected: "as ovl made it", found: "missing or changed" }
        this.deps.scheduler.report({ findings: [finding], plan: `nf_tables: replace ${object}` })
      }
      if (state) this.#written.set(netns, state)
      else this.#written.delete(netns)
      this.#failures.delete(netns)
    } catch (error) {
      this.#written.delete(netns)
      if (netns === HOST_NAMESPACE || this.#containers.has(netns)) this.#failures.set(netns, messageOf(error))
      else this.#failures.delete(netns)
    }
  }
}
