/** `/api/v1/services`: lists, creates, shows, updates and removes services, and drains their members. */
import * as z from "zod"
import { messageOf, OvlError } from "../../base/errors.ts"
import { nameHint } from "../../base/nearest.ts"
import { shellWord } from "../../base/shell-word.ts"
import { compareTexts } from "../../base/sort.ts"
import { forEachInSlices, sortInSlices } from "../../linux/runtime/slices.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { type EndpointRecord, isOfWorkload } from "../../model/endpoints/endpoint.ts"
import { parsePortMapping, type PortMapping } from "../../model/ports/port-mapping.ts"
import { behindRouterWarnings } from "../../model/services/behind-router.ts"
import { accessChanges } from "../../model/access.ts"
import { parseSources } from "../../model/ports/sources.ts"
import { cutOffWarnings, missingPortWarnings } from "../../model/rules/cut-off.ts"
import { sortedRules } from "../../model/rules/resolve.ts"
import { RulesByTarget } from "../../model/rules/rules-by-target.ts"
import type { Findings } from "../../model/services/findings.ts"
import { hostPortKey } from "../../model/services/ports.ts"
import { listingView } from "../../model/services/listing.ts"
import { formerMembersOf, membersOf, selectedEndpoints, serviceView } from "../../model/services/members.ts"
import {
  serviceDrainedSchema,
  type ServiceRecord,
  serviceUpdateSchema,
  type ServiceView,
} from "../../model/services/service.ts"
import { memberSettings } from "../../model/services/stages.ts"
import { admit } from "../access.ts"
import { longJsonResponse } from "../render-json.ts"
import { type ApiRoute, flagSchema, type RouteCall, route } from "../route.ts"
import { namedNetwork, networkIdsOf, networkQuery, standardRoutes } from "./resource.ts"
import { connectionsOf } from "./service-connections.ts"
import { settle, withProblems } from "./settle.ts"
import { unusableMemberWarnings } from "../../model/services/unusable-members.ts"
import { newProblem, type Problem } from "../../model/problem.ts"
import { aliasAmbiguous, exactReferences } from "../../model/endpoints/references.ts"
import { enforcesRules } from "../../model/networks/closed-to.ts"

const SOURCES_UNCONFIRMED = "the list is stored, but those nodes may still admit other clients; see `ovl status` there"

const { list, create, get, remove } = standardRoutes("services")
const change = { method: "POST", requirement: "write", answer: get.answer } as const

type Call = Pick<RouteCall, "node" | "caller" | "waitFor" | "publishedPorts" | "params" | "requests" | "share">

export const serviceRoutes: ApiRoute[] = [
  route({
    ...list,
    summary: "List the services of all networks, or of one, with their members",
    query: networkQuery,
    isCostly: true,
    async handle({ node, query }) {
      const only = namedNetwork(node.clusterState, query.network)?.id
      const servicesIn = (clusterState: ClusterState) => [
        ...(only ? clusterState.servicesOf(only) : clusterState.records("services").values()),
      ]
      const clusterState = await node.completeClusterState(networkIdsOf(servicesIn(node.clusterState)))
      const views: ServiceView[] = []
      await forEachInSlices(servicesIn(clusterState), (each) =>
        views.push(
          withProblems(serviceView(clusterState, each, node.findings), unusableMemberWarnings(clusterState, each)),
        ),
      )
      const byName = (a: ServiceView, b: ServiceView) =>
        compareTexts(a.name, b.name) || compareTexts(a.network, b.network)
      return longJsonResponse(await sortInSlices(views, byName))
    },
  }),
  route({
    ...create,
    summary: "Create a service; omitted fields get defaults",
    object: ({ body }) => `${body.name}.${body.network}`,
    async handle({ body: { network, ...request }, ...call }) {
      const { clusterState, cluster } = call.node
      const networkId = clusterState.get("networks", network).id
      checkNewPorts(call, request.publish)
      const { service, revision } = await cluster.createService({ ...request, networkId, author: call.author() })
      const lags = await settleService(call, [service], revision)
      return show(call, service, [...lags, ...(await lossWarnings(call, [service.id]))])
    },
  }),
  route({
    ...get,
    summary:
      "Show a service by id, name or <service>.<network>; with connections, the nodes count those of each member",
    query: z.strictObject({ connections: flagSchema }),
    async handle(call) {
      const { clusterState, id } = call.node
      const service = clusterState.get("services", call.params.ref!)
      const view = await (call.query.connections ? showCounted(call, service) : show(call, service))
      // A caller that sees a passing member, as `ovl wait` does, may connect to this node's port at once.
      if (service.publish.length > 0 && view.members.some(({ health }) => health === "passing"))
        await call.publishedPorts.servicePortsWritten()
      return { ...view, catalog: listingView(clusterState, service, id) }
    },
  }),
  route({
    ...change,
    path: "/api/v1/services/:ref/update",
    operationId: "updateService",
    summary: "Change a service; omitted fields keep their values, and a list is replaced",
    body: serviceUpdateSchema,
    change: "service update",
    async handle(call) {
      const before = userService(call)
      const keepConnections = call.body.keepConnections || undefined
      checkNewPorts(call, call.body.publish, before.publish)
      if (call.body.publishFrom) checkSources(call, parseSources(call.body.publishFrom), [before])
      const { service, revision } = await call.node.cluster.updateService({
        id: before.id,
        ...call.body,
        keepConnections,
        author: call.author(),
      })
      // A repeated request is confirmed like the first, which may have failed.
      const isRestricting = call.body.publishFrom && service.publishFrom && service.publish.length > 0
      const lags = await settleService(
        call,
        [service, before],
        revision,
        isRestricting ? SOURCES_UNCONFIRMED : undefined,
      )
      return show(call, service, [...lags, ...(await lossWarnings(call, [before.id], new Map([[before.id, before]])))])
    },
  }),
  route({
    ...change,
    path: "/api/v1/services/:ref/drain",
    operationId: "drainMember",
    summary: "Stop new connections to a member, or with undo resume them; open connections stay",
    body: z.strictObject({
      member: z.string(),
      undo: z.boolean().optional(),
      /** The command line of 0.6.0 sends this field with `--wait`. It has no effect. */
      counted: z.boolean().optional(),
    }),
    answer: { ...get.answer, schema: serviceDrainedSchema },
    change: "service drain",
    object: ({ params, body }) => `${params.ref} ${body.member}`,
    async handle({ body: { member, undo }, ...call }) {
      const { node, params } = call
      const service = node.clusterState.get("services", params.ref!)
      const { id: endpointId, name } = memberNamed(
        await node.completeClusterState([service.networkId]),
        service,
        member,
      )
      const { revision } = await node.cluster.drainMember({ serviceId: service.id, endpointId, draining: !undo })
      const hint = "the member stays drained; see `ovl status` there, then repeat the command"
      const view = await show(call, service, await settleService(call, [service], revision, undo ? undefined : hint))
      const remedy = `ovl service drain ${view.name}.${view.network} ${shellWord(member)} --undo`
      const problems = [...(view.problems ?? []), ...(undo ? [] : lastMemberWarning(view, remedy))]
      return withProblems({ ...view, member: name }, problems)
    },
  }),
  route({
    ...remove,
    summary: "Remove a service; its connections end",
    answer: { status: 204, mayWarn: true },
    async handle(call) {
      const service = userService(call)
      const { revision } = await call.node.cluster.removeService({ id: service.id, author: call.author() })
      const hint = "the service is removed, but may still work on those nodes; see `ovl status` there"
      return settleService(call, [service], revision, hint)
    },
  }),
]

/**
 * Checks that the caller may publish the ports that are not yet in `present`, and that they are free on this node.
 * Other nodes report a conflict in their status. Errors: forbidden, port_taken (conflict), port_mapping_invalid
 * (usage).
 */
export function checkNewPorts(
  { caller, publishedPorts }: Pick<Call, "caller" | "publishedPorts">,
  publish: readonly string[] = [],
  present: readonly PortMapping[] = [],
): void {
  const known = new Set(present.map(hostPortKey))
  const added = publish.map(parsePortMapping).filter((mapping) => !known.has(hostPortKey(mapping)))
  if (added.length > 0) admit(caller, "full", "publishing a port")
  publishedPorts.requireFree(added)
}

/** Admitting further clients to the ports of the `present` services needs the same right as publishing. Errors: forbidden. */
export function checkSources(
  { caller }: Pick<Call, "caller">,
  sources: readonly string[] | undefined,
  present: readonly ServiceRecord[],
): void {
  if (present.some(({ publishFrom }) => accessChanges({ publishFrom }, { publishFrom: sources }).opened.length > 0))
    admit(caller, "full", "widening --publish-from")
}

export function lastMemberWarning({ name, members }: ServiceView, hint: string): Problem[] {
  if (members.some(({ health }) => health === "passing")) return []
  const outcome = members.some(({ tried }) => tried) ? "go to members that do not answer in time" : "are refused"
  const message = `service ${name} has no passing member left: new connections ${outcome}`
  return [newProblem("service_unavailable", { message, hint })]
}

/**
 * Returns warnings if the creation or change of these services cuts clients off, or has not taken effect yet. `before`
 * holds the earlier service records by id. Call after `settle`.
 */
export async function lossWarnings(
  { node }: Pick<Call, "node">,
  ids: readonly string[],
  before: ReadonlyMap<string, ServiceRecord> = new Map(),
): Promise<Problem[]> {
  const mayLose = (after: ServiceRecord) => {
    const earlier = before.get(after.id)
    if (!earlier) return enforcesRules(node.clusterState.networks.get(after.networkId) ?? {})
    return !Bun.deepEquals(memberSettings(after), memberSettings(earlier))
  }
  const hasRouter = ({ networkId, publish }: ServiceRecord) =>
    publish.length > 0 && node.clusterState.networks.get(networkId)?.routers
  const changed = ids.flatMap((id) => node.clusterState.records("services").get(id) ?? [])
  const services = changed.filter(mayLose)
  const routed = changed.filter(hasRouter)
  let clusterState: ClusterState
  try {
    clusterState = await node.completeClusterState(networkIdsOf([...services, ...routed]))
  } catch (error) {
    const message = `the change is stored, but it is unknown whether it cuts clients off: ${messageOf(error)}`
    return [newProblem("service_cut_off", { message, hint: "ovl service ls" })]
  }
  const warnings = routed.flatMap((service) => {
    const network = clusterState.networks.get(service.networkId)
    return network ? behindRouterWarnings(network, service, selectedEndpoints(clusterState, service)) : []
  })
  for (const [networkId, own] of Map.groupBy(services, ({ networkId }) => networkId)) {
    const rules = new RulesByTarget(clusterState, () => sortedRules(clusterState.rulesOf(networkId)))
    const warningsOf = (after: ServiceRecord, earlier = before.get(after.id)) =>
      earlier
        ? changeWarnings(clusterState, earlier, after, rules, node.findings)
        : missingPortWarnings(clusterState, after, rules)
    await forEachInSlices(own, (after) => warnings.push(...warningsOf(after)), 1)
  }
  return warnings
}

function changeWarnings(
  clusterState: ClusterState,
  before: ServiceRecord,
  after: ServiceRecord,
  rules: RulesByTarget,
  findings?: Findings,
): Problem[] {
  const view = serviceView(clusterState, after, findings)
  const hint = `ovl service inspect ${view.name}.${view.network}`
  const message = `service ${view.name}: the change is stored, but has not taken effect yet`
  const pending: Problem[] = after.previous ? [newProblem("service_change_pending", { message, hint })] : []
  const hadMembers = selectedEndpoints(clusterState, before).length > 0
  const cutOffs = enforcesRules(clusterState.networks.get(after.networkId) ?? {})
    ? cutOffWarnings(clusterState, before, after, rules)
    : []
  return [...pending, ...(hadMembers ? lastMemberWarning(view, hint) : []), ...cutOffs]
}

/** Returns the view of a service. Prefers the record in the cluster state, which may be newer than `service`. */
async function show({ node }: Call, service: ServiceRecord, problems: Problem[] = []): Promise<ServiceView> {
  const clusterState = await node.completeClusterState([service.networkId])
  const present = clusterState.records("services").get(service.id) ?? service
  const view = serviceView(clusterState, present, node.findings)
  return withProblems(view, [...problems, ...unusableMemberWarnings(clusterState, present)])
}

async function showCounted({ node, ...call }: Call, service: ServiceRecord): Promise<ServiceView> {
  const clusterState = await node.completeClusterState([service.networkId])
  const { counts, problems } = await connectionsOf(call, clusterState, service)
  const present = clusterState.records("services").get(service.id) ?? service
  return withProblems(serviceView(clusterState, present, node.findings, counts), [
    ...problems,
    ...unusableMemberWarnings(clusterState, present),
  ])
}

/** Waits for the nodes that translate the address or a published port of any of these versions of a service. */
function settleService(call: Call, versions: ServiceRecord[], revision: number, ifUnconfirmed?: string) {
  const { id, name, networkId } = versions[0]!
  const networkIds = versions.some(({ publish }) => publish.length > 0) ? null : [networkId]
  const { tenant } = call.node.clusterState.networks.get(networkId) ?? {}
  return settle(call, { what: `service ${name}`, revision, networkIds, tenant, serviceIds: [id], ifUnconfirmed })
}

/**
 * Returns the service that the path names, and refuses a service that is defined by labels. Errors: service_not_found,
 * service_from_labels (conflict).
 */
function userService({ node, params }: Call): ServiceRecord {
  const service = node.clusterState.get("services", params.ref!)
  if (!service.fromLabels) return service
  throw new OvlError("service_from_labels", `service ${service.name}: defined by the labels of its members`, {
    hint: "change the labels ovl.service.*; the service is removed with its last member",
  })
}

/** Returns the member, or former member with kept connections, that `reference` names. Errors: endpoint_not_found. */
function memberNamed(clusterState: ClusterState, service: ServiceRecord, reference: string): EndpointRecord {
  const members = membersOf(clusterState, service).map(({ endpoint }) => endpoint)
  const endpoints = [...members, ...formerMembersOf(clusterState, service)]
  const found = exactReferences(clusterState, reference).flatMap(
    (exact) =>
      endpoints.find((each) => isOfWorkload(each, exact)) ??
      clusterState.endpointsNamed(exact).find(({ id }) => endpoints.some((each) => each.id === id)) ??
      [],
  )
  if (found.length > 1)
    throw aliasAmbiguous(
      reference,
      found.map(({ workload }) => workload),
    )
  if (found[0]) return found[0]
  const names = endpoints.map(({ name }) => name)
  throw new OvlError("endpoint_not_found", `service ${service.name}: has no member ${reference}`, {
    hint: nameHint(
      reference,
      names,
      `ovl service inspect ${service.name}.${clusterState.nameOf("networks", service.networkId)}`,
    ),
  })
}
