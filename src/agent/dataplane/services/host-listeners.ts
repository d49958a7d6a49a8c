/** Decides whether a service or a program of this host gets a port that both want. */
import type { Problem } from "../../../model/node.ts"
import { formatHostPorts } from "../../../model/port-mapping-text.ts"
import {
  type HostPorts,
  IPV6_LOOPBACK,
  mappingsOverlap,
  type PortMapping,
  portTaken,
} from "../../../model/port-mapping.ts"
import { HOST_NAMESPACE } from "../../../model/kernel/dataplane.ts"
import { hostPortKey } from "../../../model/services/ingress.ts"
import type { ServiceRecord } from "../../../model/services/service.ts"
import type { AgentContext } from "../../components.ts"

/** Only root listens below it. Such a program, above all sshd, may start after the daemon or restart at any time. */
const FIRST_UNPRIVILEGED_PORT = 1_024

/** `kept`: the program has the port. `shadowed`: it came later, and receives nothing. */
type Use = "free" | "kept" | "shadowed"

export class HostListeners {
  readonly #kernel: AgentContext["kernel"]
  /** By `hostPortKey`. */
  #uses = new Map<string, Use>()
  /** The host's sockets, as of `#uses`. */
  #listeners: HostPorts[] = []

  constructor(kernel: AgentContext["kernel"]) {
    this.#kernel = kernel
  }

  /** Errors: port_taken (conflict). */
  requireFree(mappings: readonly PortMapping[]): void {
    const listeners = mappings.length > 0 ? this.#read() : []
    const taken = mappings.find((mapping) => listeners.some((each) => mappingsOverlap(each, mapping)))
    if (taken) throw portTaken(taken, "a program of this host")
  }

  /** Reads the host's sockets if a mapping is new, or with `isDue`. */
  update(mappings: readonly PortMapping[], isDue: boolean): void {
    const before = this.#uses
    const listeners = mappings.some((each) => isDue || !before.has(hostPortKey(each))) ? this.#read() : null
    this.#listeners = listeners ?? this.#listeners
    const useOf = (mapping: PortMapping): Use => {
      const known = before.get(hostPortKey(mapping))
      if (listeners === null) return known!
      if (!listeners.some((each) => mappingsOverlap(each, mapping))) return "free"
      const cameLater = known === "free" || known === "shadowed"
      return cameLater && mapping.hostPort >= FIRST_UNPRIVILEGED_PORT ? "shadowed" : "kept"
    }
    this.#uses = new Map(mappings.map((mapping) => [hostPortKey(mapping), useOf(mapping)]))
  }

  /** True if an `update` is due. The kernel does not report new sockets. */
  haveChanged(): boolean {
    return this.#uses.size > 0 && !Bun.deepEquals(this.#read(), this.#listeners)
  }

  isOpen(mapping: PortMapping): boolean {
    return this.#uses.get(hostPortKey(mapping)) !== "kept"
  }

  problems({ name, publish }: ServiceRecord): Problem[] {
    return publish.flatMap((mapping): Problem[] => {
      const use = this.#uses.get(hostPortKey(mapping)) ?? "free"
      if (use === "free") return []
      const port = `${mapping.protocol.toUpperCase()} port ${formatHostPorts(mapping)}`
      const result = use === "kept" ? "so this node does not publish it" : "and receives nothing"
      const message = `service ${name}: a program of this host listens on ${port}, ${result}`
      const hint = `\`ss -lntup sport ${mapping.hostPort}\` names the program; stop it, or publish another port`
      return [{ code: "service_port_taken", message, hint, level: "warning" }]
    })
  }

  /** The kernel does not translate ::1, where the daemon itself listens. */
  #read(): HostPorts[] {
    const listeners = this.#kernel.diagnostics.listeningPorts(HOST_NAMESPACE)
    return listeners
      .filter(({ address }) => address !== IPV6_LOOPBACK)
      .map(({ protocol, address, port }) => ({ protocol, address, hostPort: port, count: 1 }))
  }
}
