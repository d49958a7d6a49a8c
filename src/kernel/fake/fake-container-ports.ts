/** The ports of containers in memory. A test gives a container its interfaces by setting them in `interfaces`. */
import type { ContainerPortsState, ForeignInterface } from "../../model/kernel/container-ports.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import type { ContainerPortsDriver } from "../drivers.ts"

export class FakeContainerPorts implements ContainerPortsDriver {
  readonly interfaces = new Map<NamespacePath, ForeignInterface[]>()
  readonly gates = new Map<NamespacePath, readonly string[]>()
  #table: ContainerPortsState | null = null

  interfacesOf(netns: NamespacePath): ForeignInterface[] {
    return this.interfaces.get(netns) ?? []
  }

  livePorts(): string[] {
    return this.#all().flatMap(({ isUp, port }) => (isUp && port ? port.device : []))
  }

  setGate(netns: NamespacePath, boundPorts: readonly string[] | null): void {
    if (boundPorts) this.gates.set(netns, boundPorts)
    else this.gates.delete(netns)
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
