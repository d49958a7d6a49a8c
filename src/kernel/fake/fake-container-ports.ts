/** The ports of containers in memory. A test gives a container its interfaces by setting them in `interfaces`. */
import type { ContainerPortsState, ForeignInterface, GatewayBridge } from "../../model/kernel/container-ports.ts"
import { DOCKER_GATEWAY_BRIDGE } from "../../model/kernel/edge.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import type { ContainerPortsDriver } from "../drivers.ts"

export class FakeContainerPorts implements ContainerPortsDriver {
  readonly interfaces = new Map<NamespacePath, ForeignInterface[]>()
  #table: ContainerPortsState | null = null

  interfacesOf(netns: NamespacePath): ForeignInterface[] {
    return this.interfaces.get(netns) ?? []
  }

  gateway(): GatewayBridge {
    const live = this.#all().filter(({ isUp, port }) => isUp && port?.bridge === DOCKER_GATEWAY_BRIDGE)
    return { mac: "02:42:00:00:00:01", livePorts: live.map(({ port }) => port!.device) }
  }

  bridgeOf(device: string): string | null {
    return this.#all().find(({ port }) => port?.device === device)?.port?.bridge ?? null
  }

  hasUplink(): boolean {
    return false
  }

  installed(): ContainerPortsState | null {
    return this.#table
  }

  ensure(state: ContainerPortsState | null): boolean {
    const differs = !Bun.deepEquals(state, this.#table)
    this.#table = state
    return differs
  }

  #all(): ForeignInterface[] {
    return [...this.interfaces.values()].flat()
  }
}
