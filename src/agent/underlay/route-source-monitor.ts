/**
 * Warns while a node has chosen an address on another interface than the one by which it reaches the servers. Its
 * frames then go past a private network or a VPN.
 */
import { aligned, Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { restartWith } from "../../linux/host/installed-service.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import type { AgentContext } from "../components.ts"
import { deviceWithAddress } from "./choose-vtep.ts"
import { type RouteKernel, routeSource, vtepToward } from "./route-source.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

const CHECK_INTERVAL_MS = 60_000
/** A check connects to the servers, so its result is kept this long unless the addresses or routes change. */
const RESULT_KEPT_MS = 1_800_000

export interface RouteSourceMonitorOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "clock" | "log"> {
  kernel: RouteKernel
}

export class RouteSourceMonitor {
  readonly #timer: Timer
  #problem: Problem | null = null
  /** The addresses and route sources from which the problem was last derived, and the end of its validity. */
  #checked = { inputs: "", until: 0 }

  constructor(private readonly deps: RouteSourceMonitorOptions) {
    this.#timer = new Timer(deps.clock, () => void this.#check())
  }

  clusterStateSynced(): void {
    void this.#check()
  }

  problems(): Problem[] {
    return this.#problem ? [this.#problem] : []
  }

  close(): void {
    this.#timer.close()
  }

  async #check(): Promise<void> {
    const { clock, log } = this.deps
    try {
      const problem = await this.#findProblem()
      if (problem && !this.#problem) log.warn(problem.message, { code: problem.code, hint: problem.hint })
      this.#problem = problem
    } catch (error) {
      log.debug("cannot compare this node's address with its routes", { why: messageOf(error) })
    }
    this.#timer.set(aligned(clock, CHECK_INTERVAL_MS))
  }

  async #findProblem(): Promise<Problem | null> {
    const { nodeId, clusterState, kernel, clock } = this.deps
    const own = clusterState.nodes.get(nodeId)?.address
    if (own === undefined) return null
    const servers = [...clusterState.nodes.values()].flatMap(({ id, name, state, address, peerAddress }) =>
      id !== nodeId && state === "member" && peerAddress && familyOf(address) === familyOf(own)
        ? { name, address, peerAddress, source: routeSource(kernel, peerAddress) }
        : [],
    )
    const inputs = JSON.stringify([own, servers, clusterState.alive.size])
    if (inputs === this.#checked.inputs && clock.monotonic() < this.#checked.until) return this.#problem
    this.#checked = { inputs, until: clock.monotonic() + RESULT_KEPT_MS }
    if (servers.some(({ source }) => source === own)) return null
    for (const server of servers) {
      const other = await vtepToward(kernel, server.peerAddress, own)
      if (other === null) continue
      const device = deviceWithAddress(kernel.hostFacts(), own)
      if (device === null || device === other.underlay.device) return null
      return newProblem("address_off_route", {
        message: `this node advertises ${own} on ${device}, but reaches server ${server.name} (${server.address}) from ${other.address} on ${other.underlay.device}: its workloads' traffic may bypass that network`,
        hint: `${restartWith("advertise", other.address)}; --advertise ${own} keeps the address without this warning`,
      })
    }
    return null
  }
}
