/** What a node knows about members without a server. It wins over the catalog. */
import type { EndpointRecord } from "../endpoint.ts"
import type { CheckResult } from "./service.ts"

export type Verdict = Pick<CheckResult, "isPassing" | "output" | "failsIn">

/**
 * What answers at the host of a member. `kernel`: its daemon does not. `outdated`: and the kernel lacks an endpoint of this
 * node. `nothing`: for some seconds. `lost`: for so long that open connections are given up.
 */
export type Reach = "daemon" | "kernel" | "outdated" | "nothing" | "lost"

export interface Findings {
  /** Of the member's check, where the store lacks it. By `memberId`. */
  verdictOf(id: string): Verdict | undefined
  /** Undefined for this node's own endpoints, and for hosts that it does not watch. */
  reachOf(endpoint: EndpointRecord): Reach | undefined
  /** True for another node while no server answers: its records may be outdated. */
  mayBeOutdated(place: { nodeId: string }): boolean
}

export const NO_FINDINGS: Findings = {
  verdictOf: () => undefined,
  reachOf: () => undefined,
  mayBeOutdated: () => false,
}

export function isSilent(reach: Reach | undefined): boolean {
  return reach === "nothing" || reach === "lost"
}

export function isSameVerdict(a: Verdict | undefined, b: Verdict | undefined): boolean {
  return a?.isPassing === b?.isPassing && a?.failsIn === b?.failsIn
}
