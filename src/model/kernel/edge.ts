/** The desired state of the table that filters and records egress in the host's namespace, as plain values. */
import type { RulePort } from "../rules/settings.ts"
import type { PortSources } from "./port-sources.ts"

/** The table's name in the family `inet`. */
export const EDGE_TABLE = "ovl-edge"
/** A learnt address lasts this long after its last answer or packet. */
export const LEARNT_LIFETIME_MS = 2 * 86_400_000
/** The most egress flows of each verdict and family in the kernel, for all workloads of a node. */
export const EGRESS_FLOWS_MAX = 32_768
/** The bridge by which Docker gives egress to containers. It is no network, so they are not neighbours there. */
export const DOCKER_GATEWAY_BRIDGE = "docker_gwbridge"

/** An address from which a workload's packets enter the host, without prefix length, and the bridge that they take. */
export interface EdgeSource {
  bridge: string
  address: string
}

/** A container whose runtime provides its egress. */
export interface EdgeContainer {
  /** The ids of all its endpoints, which may have different workload names while it starts. */
  endpointIds: readonly string[]
  addresses: readonly EdgeSource[]
}

/** An address that ovl has answered to a workload for a name that matches the `dns:` selector. */
export interface LearntAddress {
  selector: string
  address: string
  /** The remaining lifetime. The default is LEARNT_LIFETIME_MS. */
  leftMs?: number
}

/** One rule of a workload. `except` has the public subnets that the rule's network does not count as outside. */
export interface EdgeRule {
  /** A text that is the same for the rules of one network with the same clients. */
  group: string
  to:
    | { kind: "addresses"; subnet: string }
    | { kind: "outside"; except: readonly string[] }
    | { kind: "name"; selector: string; except: readonly string[] }
  /** The allowed ports. An empty list allows every protocol and port. */
  ports: readonly RulePort[]
}

/** A workload as the table has it. */
export interface EdgeClient {
  sources: readonly EdgeSource[]
  /** The rules of a workload with closed egress. `record` passes and records everything, and `drop` does neither. */
  rules: readonly EdgeRule[] | "record" | "drop"
}

/** The part of the table that belongs to no single workload. */
export interface EdgeHost {
  /** The public prefixes on the host's links, and the public addresses of the nodes. Neither is outside. */
  onLink: readonly string[]
  nodes: readonly string[]
  /** The subnets of other programs' bridges in which containers reach each other without a rule. */
  neighbours: readonly { bridge: string; subnet: string }[]
  /** The published ports that admit only some clients. */
  published: readonly PortSources[]
}

export const NO_EDGE_HOST: EdgeHost = { onLink: [], nodes: [], neighbours: [], published: [] }

/** The table exists only while something uses it. */
export function isEdgeWanted(host: EdgeHost, clients: number): boolean {
  return clients > 0 || host.published.length > 0
}

export interface EdgeState {
  host: EdgeHost
  /** The workloads by an id that the caller chooses. The kernel does not store it. */
  clients: ReadonlyMap<string, EdgeClient>
}

export interface EdgeChange {
  host: EdgeHost
  /** The changed workloads by id. Null removes a workload with its learnt addresses. */
  clients: ReadonlyMap<string, EdgeClient | null>
}

/** Returns the addresses that the workload with this id has to get together with its rules. */
export type LearntOf = (id: string) => Iterable<LearntAddress>
