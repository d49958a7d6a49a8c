/** Decides whether a service or a program of this host gets a port that both want. */
import { formatHostPorts } from "../../../model/ports/port-mapping-text.ts"
import {
  type HostPorts,
  IPV6_LOOPBACK,
  isOnHost,
  mappingsOverlap,
  type PortMapping,
  portTaken,
} from "../../../model/ports/port-mapping.ts"
import { HOST_NAMESPACE } from "../../../model/kernel/dataplane.ts"
import { hostPortKey } from "../../../model/services/ports.ts"
import type { ServiceRecord } from "../../../model/services/service.ts"
import type { AgentContext } from "../../components.ts"
import { newProblem, type Problem } from "../../../model/problem.ts"

/** A program that listens below this port is root's, such as sshd, and keeps its port even if it starts after the daemon. */
const FIRST_UNPRIVILEGED_PORT = 1_024

/** A port is `kept` if a program of the host has it, and `shadowed` if that program came later and receives nothing. */
type Use = "kept" | "shadowed"

export class HostListeners {
  /** The published ports on which a program listens, by the `hostPortKey` of their mapping and then by number. */
  #uses = new Map<string, Map<number, Use>>()
  /** The host's listening sockets from which `#uses` was computed. */
  #listeners: HostPorts[] = []

  constructor(private readonly kernel: AgentContext["kernel"]) {}

  /** Throws `port_taken` if a program of this host listens on one of the ports. */
  requireFree(mappings: readonly PortMapping[]): void {
    const listeners = mappings.length > 0 ? this.#read() : []
    for (const mapping of mappings) {
      const taken = listeners.find((each) => mappingsOverlap(each, mapping))
      if (taken && this.#isHere(mapping))
        throw portTaken({ ...taken, address: mapping.address }, "a program of this host")
    }
  }

  /** Decides the use of each published port. It reads the host's sockets only if a port is new or `isDue` is true. */
  update(mappings: readonly PortMapping[], isDue: boolean): void {
    const before = this.#uses
    const listeners = mappings.some((each) => isDue || !before.has(hostPortKey(each))) ? this.#read() : null
    this.#listeners = listeners ?? this.#listeners
    const useOf = (mapping: PortMapping): Map<number, Use> => {
      const known = before.get(hostPortKey(mapping))
      if (listeners === null) return known!
      const uses = new Map<number, Use>()
      for (const { hostPort } of listeners.filter((each) => mappingsOverlap(each, mapping))) {
        const cameLater = known !== undefined && known.get(hostPort) !== "kept"
        uses.set(hostPort, cameLater && hostPort >= FIRST_UNPRIVILEGED_PORT ? "shadowed" : "kept")
      }
      return uses
    }
    this.#uses = new Map(mappings.map((mapping) => [hostPortKey(mapping), useOf(mapping)]))
  }

  /** Returns true if the host's sockets have changed since the last `update`. The kernel does not report new sockets. */
  haveChanged(): boolean {
    return this.#uses.size > 0 && !Bun.deepEquals(this.#read(), this.#listeners)
  }

  /** Returns the ports of the mapping that programs of the host keep, in ascending order. */
  keptPorts(mapping: PortMapping): number[] {
    const uses = [...(this.#uses.get(hostPortKey(mapping)) ?? [])]
    return uses.flatMap(([port, use]) => (use === "kept" ? port : [])).sort((a, b) => a - b)
  }

  problems({ name, publish }: ServiceRecord): Problem[] {
    return publish.flatMap((mapping): Problem[] => {
      const [first] = this.#uses.get(hostPortKey(mapping)) ?? []
      if (!first || !this.#isHere(mapping)) return []
      const [hostPort, use] = first
      const port = `${mapping.protocol.toUpperCase()} port ${formatHostPorts({ ...mapping, hostPort, count: 1 })}`
      const result = use === "kept" ? "so this node does not publish it" : "and receives nothing"
      const message = `service ${name}: a program of this host listens on ${port}, ${result}`
      const hint = `\`ss -lntup sport ${hostPort}\` names the program; stop it, or publish another port`
      return [newProblem("service_port_taken", { message, hint })]
    })
  }

  /**
   * Returns false for a port on another node's address, which conflicts with no program here. `update` still lets the
   * program keep that port, because the address may move to this host.
   */
  #isHere(mapping: PortMapping): boolean {
    return mapping.address === null || isOnHost(mapping, this.kernel.hostFacts().addresses)
  }

  /** Lists the host's sockets except those on ::1. The kernel does not translate that address, so the daemon listens there. */
  #read(): HostPorts[] {
    const listeners = this.kernel.diagnostics.listeningPorts(HOST_NAMESPACE)
    return listeners
      .filter(({ address }) => address !== IPV6_LOOPBACK)
      .map(({ protocol, address, port }) => ({ protocol, address, hostPort: port, count: 1 }))
  }
}
