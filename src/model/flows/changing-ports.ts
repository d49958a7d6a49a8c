/**
 * Finds flows to ports that a program seems to choose for each transfer, as in TFTP, FTP and RTP. A rule for such a
 * port does not allow the next transfer.
 */
import { PORT_MAX } from "../../base/limits.ts"
import type { FlowEnd, SeenFlow } from "./flow.ts"
import type { FlowEnds } from "./flow-ends.ts"

/** The lowest port that Linux, macOS or Windows chooses as an ephemeral port. */
const FIRST_EPHEMERAL_PORT = 32_768
const FIRST_UNPRIVILEGED_PORT = 1_024
/**
 * A program may choose its ports from a lower range of its own. Such ports count as changing once this many of them had
 * a single connection each.
 */
const SINGLE_USE_PORTS_MIN = 5

export interface ChangingPorts {
  /** The flows to these ports. All have the same client, server and protocol. */
  flows: SeenFlow[]
  /** The range that the next port is likely to be in, as in a rule: `32768-65535/udp`. */
  range: string
}

export class ChangingPortFinder {
  /** The flows by client, server and protocol (`keyOf`). */
  readonly #flows = new Map<string, SeenFlow[]>()

  constructor(private readonly ends: FlowEnds) {}

  /** Adds a flow. Call it once for each client, server and port, even if a rule already allows the flow. */
  add(flow: SeenFlow): void {
    if (flow.port !== null) this.#flows.getOrInsert(keyOf(flow.from, flow.to, flow.protocol), []).push(flow)
  }

  /**
   * Yields one result for each client, server and protocol: its changing ports, or null if the ports seem fixed or
   * `isNeeded` is false for all of them.
   */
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
    // A service's ports are declared, so they never count as changing.
    if (to.startsWith("service ")) return []
    const singleUse = all.filter(({ port, connections }) => port! >= FIRST_UNPRIVILEGED_PORT && connections <= 1)
    if (singleUse.length >= SINGLE_USE_PORTS_MIN) return singleUse
    const ephemeral = all.filter(({ port }) => port! >= FIRST_EPHEMERAL_PORT)
    if (ephemeral.length === 0) return []
    // A program announces a chosen port over another flow, so a flow on another port must exist. Peers that use one
    // port in both directions have not chosen it.
    const forth = this.#between(from, to, protocol)
    const back = this.#between(to, from, protocol)
    return ephemeral.filter(({ port, connections }) => {
      const hasOtherPort = (flows: SeenFlow[]) => flows.some((other) => other.port !== port)
      // A client that keeps its socket gets the answers of several transfers on one port.
      if (protocol === "udp" && hasOtherPort(back)) return true
      return connections <= 1 && (hasOtherPort(forth) || hasOtherPort(back))
    })
  }

  /** Returns the flows from `from` to `to`, including flows to the services of which `to` is a member. */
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
