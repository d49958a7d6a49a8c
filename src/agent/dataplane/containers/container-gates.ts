/** Keeps a gate in each closed container, which holds the container's packets until the host has bound their port. */
import type { ContainerPortsDriver } from "../../../kernel/kernel.ts"
import type { NamespacePath } from "../../../model/kernel/dataplane.ts"

export class ContainerGates {
  /** The ports for which each container's gate is open, or null for a container that is known to have no gate. */
  readonly #written = new Map<NamespacePath, readonly string[] | null>()
  /** The containers whose interfaces or tables may have changed since their gate was written. */
  readonly #outdated = new Set<NamespacePath>()

  constructor(private readonly kernel: Pick<ContainerPortsDriver, "setGate">) {}

  /** Makes the next `set` compare the container's gate. Returns false if the container has none. */
  outdate(netns: NamespacePath): boolean {
    if (!this.#written.get(netns)) return false
    this.#outdated.add(netns)
    return true
  }

  /** Opens the container's gate for these bound ports, or with null removes the gate. Errors: guard_refused. */
  set(netns: NamespacePath, ports: readonly string[] | null): void {
    if (!this.#outdated.has(netns) && Bun.deepEquals(ports, this.#written.get(netns))) return
    this.kernel.setGate(netns, ports)
    this.#written.set(netns, ports)
    this.#outdated.delete(netns)
  }

  /** Forgets the other containers. Their gates stay, because a container that has lost its endpoints stays closed. */
  keepOnly(namespaces: readonly NamespacePath[]): void {
    for (const netns of new Set(this.#written.keys()).difference(new Set(namespaces))) {
      this.#written.delete(netns)
      this.#outdated.delete(netns)
    }
  }
}
