/**
 * Finds flows to ports that a program seems to choose for each transfer, as in TFTP, FTP and RTP. A rule for such a port
 * does not allow the next transfer.
 */
import { PORT_MAX } from "../../base/limits.ts"
import type { FlowEnd, SeenFlow } from "./flow.ts"
import type { FlowEnds } from "./flow-ends.ts"

/** Linux, macOS and Windows choose a free port from this one on. */
const FIRST_EPHEMERAL_PORT = 32_768
const FIRST_UNPRIVILEGED_PORT = 1_024
/** Programs may have a lower range of their own. There it takes this many ports with a single connection each. */
const SINGLE_USE_PORTS_MIN = 5

export interface ChangingPorts {
  /** Of one client, server and protocol. */
  flows: SeenFlow[]
  /** The range that the next port is likely to be in, as in a rule: `32768-65535/udp`. */
  range: string
}

export class ChangingPortFinder {
  /** By `keyOf`. */
  readonly #flows = new Map<string, SeenFlow[]>()

  constructor(private readonly ends: FlowEnds) {}

  /** Call once for a client, server and port, also if it has a rule. */
  add(flow: SeenFlow): void {
    if (flow.port !== null) this.#flows.getOrInsert(keyOf(flow.from, flow.to, flow.protocol), []).push(flow)
  }

  /** Yields for each client, server and protocol; null if its ports seem fixed, or if `isNeeded` holds for none of them. */
  *find(isNeeded: (flow: SeenFlow) => boolean): Generator<ChangingPorts | null> {
    for (const all of this.#flows.values()) {
      const flows = this.#changing(all).filter(isNeeded)
      const isEphemeral = flows.every(({ port }) => port! >= FIRST_EPHEMERAL_PORT)
      const first = isEphemeral ? FIRST_EPHEMERAL_PORT : FIRST_UNPRIVILEGED_PORT
      yield flows.length > 0 ? { flows, range: `${first}-${PORT_MAX}/${all[0]!.protocol}` } : null
    }
  }

  #changing(all: readonly SeenFlow[]): SeenFlow[] {
    const { from, to, protocol } = all[0]!
    // The ports of a service are declared.
    if (to.startsWith("service ")) return []
    const singleUse = all.filter(({ port, connections }) => port! >= FIRST_UNPRIVILEGED_PORT && connections <= 1)
    if (singleUse.length >= SINGLE_USE_PORTS_MIN) return singleUse
    const ephemeral = all.filter(({ port }) => port! >= FIRST_EPHEMERAL_PORT)
    if (ephemeral.length === 0) return []
    // A chosen port is announced over another flow. Peers that use one port in both directions have not chosen it.
    const [forth, back] = [this.#between(from, to, protocol), this.#between(to, from, protocol)]
    return ephemeral.filter(({ port, connections }) => {
      const hasOtherPort = (flows: SeenFlow[]) => flows.some((other) => other.port !== port)
      // A client that keeps its socket gets the answers of several transfers on one port.
      if (protocol === "udp" && hasOtherPort(back)) return true
      return connections <= 1 && (hasOtherPort(forth) || hasOtherPort(back))
    })
  }

  /** With those to the services of which `to` is a member. */
  #between(from: FlowEnd, to: FlowEnd, protocol: string): SeenFlow[] {
    const services = this.ends
      .groupsOf(to)
      .flatMap(({ service }): FlowEnd[] => (service ? [`service ${service.name}`] : []))
    return [to, ...services].flatMap((end) => this.#flows.get(keyOf(from, end, protocol)) ?? [])
  }
}

function keyOf(from: FlowEnd, to: FlowEnd, protocol: string): string {
  return `${from} ${to} ${protocol}`
}
