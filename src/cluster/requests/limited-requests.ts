/**
 * Restricts, at the leader, the requests from and to limited nodes. A limited node may ask only about the records of
 * its tenants, and is asked only about these records. The rows of `REQUESTS` and `STREAMS` say what a request is about.
 */
import { type RequestAccess, REQUESTS, STREAMS, type Subjects } from "../../model/diagnostics/requests.ts"
import { isHost } from "../../model/endpoints/endpoint-kind.ts"
import { notFound } from "../../model/lookup.ts"
import { limitedNode } from "../nodes/errors.ts"
import type { TenantScope } from "../nodes/tenant-scope.ts"
import type { RequestCalls } from "./adapter.ts"
import type { RoundHeader } from "./rounds.ts"

const ACCESS = new Map(Object.entries(REQUESTS) as [string, RequestAccess<unknown, unknown>][])
const NOT_ASKED = "it is limited to other tenants"

export interface NodeScopes {
  /** Returns the scope of a limited node, or null for a node that is not limited. */
  scopeOf(nodeId: string): TenantScope | null
  nameOf(nodeId: string): string
}

/**
 * Wraps the calls with the restrictions for limited nodes. The wrapped calls can also fail with node_limited
 * (forbidden), network_not_found and endpoint_not_found.
 */
export function withLimitedNodes(calls: RequestCalls, scopes: NodeScopes): RequestCalls {
  const mayReceive = (nodeId: string, subjects: () => Subjects | null) => {
    const scope = scopes.scopeOf(nodeId)
    return scope === null || covers(scope, subjects())
  }
  // Makes the request of a node that is limited to tenants count against those tenants' part of the limits on
  // concurrent requests, whichever tenant the node itself names.
  const withShare = <Round extends RoundHeader>(round: Round): Round => {
    const scope = scopes.scopeOf(round.asker)
    return scope === null ? round : { ...round, share: scope.tenants.join() }
  }
  return {
    ...calls,
    pingRound: async (round) => {
      checkRequester(scopes, round.asker, "ping", { all: round.tasks.map(({ nodeId: _, ...task }) => task) })
      const tasks = round.tasks.filter(({ nodeId, endpointId }) =>
        mayReceive(nodeId, () => ({ endpoints: [endpointId] })),
      )
      return calls.pingRound({ ...withShare(round), tasks })
    },
    queryRound: async (query) => {
      const { asker, round, name, params } = query
      const shown = checkRequester(scopes, asker, name, params)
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

/**
 * Throws if a limited requester may not make this request. Returns a function that reduces another node's answer to
 * what the requester may see.
 */
function checkRequester(scopes: NodeScopes, requester: string, name: string, params: unknown) {
  const scope = scopes.scopeOf(requester)
  if (scope === null) return (answer: unknown) => answer
  const access = ACCESS.get(name)
  const subjects = subjectsOf(name, params)
  if (access?.requires !== "tenant" || !subjects)
    throw limitedNode(scopes.nameOf(requester), "make this request of other nodes")
  const missing = missingFrom(scope, subjects)
  if (missing) throw notFound(...missing)
  // A limited node may not look into a host's namespace, which has the addresses and routes of other tenants.
  if (subjects.entered?.some((id) => isHost(scope.endpoint(id)!)))
    throw limitedNode(scopes.nameOf(requester), "look into the network namespace of another host")
  return (answer: unknown) => {
    const parsed = access.answer.safeParse(answer)
    return parsed.success ? (access.redact?.(parsed.data) ?? parsed.data) : null
  }
}

/** Returns the tenants, networks and endpoints that a request is about, or null for an unknown or malformed request. */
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
