/**
 * Requests between nodes from and to limited nodes, at the leader. Such a node asks only about the records of its
 * tenants, and is asked only about them. The rows of `REQUESTS` and `STREAMS` say what a request is about.
 */
import { type RequestAccess, REQUESTS, STREAMS, type Subjects } from "../../model/diagnostics/requests.ts"
import { isHost } from "../../model/endpoint-kind.ts"
import { notFound } from "../../model/lookup.ts"
import { limitedNode } from "../nodes/errors.ts"
import type { TenantScope } from "../nodes/tenant-scope.ts"
import type { RequestCalls } from "./adapter.ts"
import type { RoundHeader } from "./rounds.ts"

const ACCESS = new Map(Object.entries(REQUESTS) as [string, RequestAccess<unknown, unknown>][])
const NOT_ASKED = "it is limited to other tenants"

export interface Members {
  /** Null unless the node is limited. */
  scopeOf(nodeId: string): TenantScope | null
  nameOf(nodeId: string): string
  /** Whether every node has the feature `tenant_shares`. */
  knowsShares(): boolean
}

/** Further errors of the calls: node_limited (forbidden), network_not_found, endpoint_not_found. */
export function withLimitedNodes(calls: RequestCalls, members: Members): RequestCalls {
  const mayReceive = (nodeId: string, subjects: () => Subjects | null) => {
    const scope = members.scopeOf(nodeId)
    return scope === null || covers(scope, subjects())
  }
  // A limited node cannot choose its share.
  const withShare = <Round extends RoundHeader>(round: Round): Round => {
    const scope = members.scopeOf(round.asker)
    if (scope === null) return round
    const { share: _, ...rest } = round
    return { ...rest, ...(members.knowsShares() && { share: scope.tenants.join() }) } as Round
  }
  return {
    ...calls,
    pingRound: async (round) => {
      checkRequester(members, round.asker, "ping", { all: round.tasks.map(({ nodeId: _, ...task }) => task) })
      const tasks = round.tasks.filter(({ nodeId, endpointId }) =>
        mayReceive(nodeId, () => ({ endpoints: [endpointId] })),
      )
      return calls.pingRound({ ...withShare(round), tasks })
    },
    queryRound: async (query) => {
      const { asker, round, name, params } = query
      const shown = checkRequester(members, asker, name, params)
      const nodeIds = query.nodeIds.filter((id) => mayReceive(id, () => subjectsOf(name, params)))
      const { reports } = await calls.queryRound({ ...withShare(query), nodeIds })
      const skipped = query.nodeIds.filter((id) => !nodeIds.includes(id))
      return {
        reports: [
          ...reports.map((report) => ({ ...report, answer: shown(report.answer) })),
          ...skipped.map((nodeId) => ({ nodeId, round, answer: null, failure: NOT_ASKED })),
        ],
      }
    },
    openCapture: (capture) => {
      const parts = capture.parts.filter(({ nodeId, part }) =>
        mayReceive(nodeId, () => STREAMS.capture.about({ [nodeId]: part })),
      )
      return calls.openCapture({ ...capture, parts })
    },
  }
}

/** Returns what reduces another node's answer to that which the requester may see. */
function checkRequester(members: Members, requester: string, name: string, params: unknown) {
  const scope = members.scopeOf(requester)
  if (scope === null) return (answer: unknown) => answer
  const [access, subjects] = [ACCESS.get(name), subjectsOf(name, params)]
  if (access?.requires !== "tenant" || !subjects)
    throw limitedNode(members.nameOf(requester), "make this request of other nodes")
  const missing = missingFrom(scope, subjects)
  if (missing) throw notFound(...missing)
  // The namespace of a host has the addresses and routes of other tenants.
  if (subjects.entered?.some((id) => isHost(scope.endpoint(id)!)))
    throw limitedNode(members.nameOf(requester), "look into the network namespace of another host")
  return (answer: unknown) => {
    const parsed = access.answer.safeParse(answer)
    return parsed.success ? (access.redact?.(parsed.data) ?? parsed.data) : null
  }
}

/** Null for an unknown or malformed request. */
function subjectsOf(name: string, params: unknown): Subjects | null {
  const access = ACCESS.get(name)
  const parsed = access?.params.safeParse(params)
  return access && parsed?.success ? access.about(parsed.data) : null
}

function covers(scope: TenantScope, subjects: Subjects | null): boolean {
  return subjects !== null && missingFrom(scope, subjects) === null
}

function missingFrom(scope: TenantScope, subjects: Subjects): [kind: string, id: string] | null {
  const { tenants = [], networks = [], endpoints = [], entered = [] } = subjects
  const tenant = tenants.find((name) => !scope.tenants.includes(name))
  if (tenant !== undefined) return ["tenant", tenant]
  const network = networks.find((id) => !scope.hasNetwork(id))
  if (network !== undefined) return ["network", network]
  const endpoint = [...endpoints, ...entered].find((id) => !scope.endpoint(id))
  return endpoint === undefined ? null : ["endpoint", endpoint]
}
