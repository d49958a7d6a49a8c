/**
 * `/api/v1/apply` creates and changes the networks, rules, routes, services and names of a file. `/api/v1/undo` applies
 * the file that takes a change back.
 */
import { isUpgraded } from "../../model/versions.ts"
import * as z from "zod"
import { type UndoScope, undoRequest } from "../../model/history/undo-request.ts"
import {
  type ApplyRequest,
  applyRequestSchema,
  type ApplyView,
  applyViewSchema,
  checkSize,
  summaryOf,
} from "../../model/file/apply.ts"
import { parsePortMapping } from "../../model/ports/port-mapping.ts"
import { ANY_SOURCE, parseSources } from "../../model/ports/sources.ts"
import { hostPortKey } from "../../model/services/ports.ts"
import { hasLostMembers } from "../../model/services/members.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { type ApiRoute, type RouteCall, route } from "../route.ts"
import { namesakeWarnings } from "./docker-warnings.ts"
import { admitVni } from "./networks.ts"
import { routerNodeWarnings } from "./router-nodes.ts"
import { checkNewPorts, checkSources, lossWarnings } from "./services.ts"
import { settle, withProblems } from "./settle.ts"
import { foldName } from "../../model/names.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { prepareSecuring, withUnencryptedNodes } from "./securing.ts"

/** The size limit of the body. It allows for JSON being longer than the YAML of the same file. */
const APPLY_BODY_MAX_BYTES = 4_194_304
/** Records hold only a digest of a path, because every node has them. */
const PATH_DIGEST_CHARS = 16

type Call = Omit<RouteCall, "body">

export const applyRoutes: ApiRoute[] = [
  route({
    method: "POST",
    path: "/api/v1/apply",
    operationId: "applyFile",
    summary: "Create and change the networks, rules, routes, services and names of a file in one transaction",
    requirement: "write",
    body: applyRequestSchema,
    bodyMaxBytes: APPLY_BODY_MAX_BYTES,
    answer: { status: 200, schema: applyViewSchema },
    change: "apply",
    object: ({ body, result }) => (body.dryRun ? null : auditText(body, result as ApplyView | null)),
    async handle({ body, ...call }) {
      checkSize(body)
      return apply(call, body)
    },
  }),
  route({
    method: "POST",
    path: "/api/v1/undo",
    operationId: "undoChange",
    summary: "Take back one change of the history in one transaction",
    requirement: "write",
    body: z.strictObject({ change: z.int().min(0), dryRun: z.boolean().optional() }),
    answer: { status: 200, schema: applyViewSchema },
    change: "undo",
    object: ({ body }) => (body.dryRun ? null : `change ${body.change}`),
    async handle({ body: { change, dryRun }, ...call }) {
      const { clusterState, cluster } = call.node
      const { entries } = await cluster.listHistory({ tenant: clusterState.tenant, isAdministrator: false })
      return apply(call, { ...undoRequest(entries, change), dryRun })
    },
  }),
]

async function apply(call: Call, { path, force, ...body }: ApplyRequest & { undo?: UndoScope }) {
  checkOwnHost(call, body)
  if (!body.undo && Object.values(body.networks ?? {}).some(({ subnet }) => !subnet?.length))
    await call.node.hostRanges.refresh({ tenant: call.node.clusterState.tenant, share: call.share })
  const earlier = new Map(call.node.clusterState.records("services"))
  const earlierRoutes = new Map(call.node.clusterState.records("routes"))
  const isByTenant = call.caller.tenants !== null
  const pathDigest = path && Bun.SHA256.hash(path, "hex").slice(0, PATH_DIGEST_CHARS)
  const source = !body.undo && isUpgraded(call.node.clusterState.nodes.values()) && { source: { pathDigest, force } }
  const request = { ...body, ...source, tenant: call.node.clusterState.tenant, ...(isByTenant && { isByTenant }) }
  await prepareSecuring(call, await networksToSecure(call, request), body.dryRun)
  const {
    changes,
    foreign,
    unlisted,
    kept,
    undo,
    problems = [],
    stopsTraffic,
    ...stored
  } = await call.node.cluster.applyFile({ ...request, author: call.author() })
  if (body.dryRun) return withProblems({ changes, foreign, unlisted, kept }, problems)
  const hint = "the file is applied, but what it forbids may still pass on those nodes; see `ovl status` there"
  const { tenant } = request
  const lags = await settle(call, {
    what: "apply",
    ...stored,
    tenant,
    ifUnconfirmed: stopsTraffic ? hint : undefined,
  })
  const losses = await lossWarnings(call, stored.serviceIds, earlier)
  const routerNodes = await routerNodeWarnings(call, earlierRoutes)
  const created = changes.flatMap(({ kind, action, name }) =>
    kind === "network" && action === "create" ? (call.node.clusterState.findNetwork(name) ?? []) : [],
  )
  const hasSecured = Object.entries(body.networks ?? {}).some(
    ([name, { secure }]) => secure && call.node.clusterState.findNetwork(name)?.wasUnencrypted,
  )
  return withProblems({ changes, foreign, unlisted, kept, undo }, [
    ...(hasSecured ? withUnencryptedNodes(lags) : lags),
    ...problems,
    ...losses,
    ...routerNodes,
    ...(await namesakeWarnings(call, created)),
  ])
}

/** Returns the networks that the file makes secure in place. Errors: those of a dry run. */
async function networksToSecure(
  { node, author }: Call,
  request: ApplyRequest & { tenant: string },
): Promise<NetworkRecord[]> {
  const asked = Object.entries(request.networks ?? {}).flatMap(([name, { secure }]) => (secure ? name : []))
  if (asked.length > 0) await node.catchUp()
  const plain = asked.flatMap((name) => node.clusterState.findNetwork(name) ?? []).filter(({ secure }) => !secure)
  if (plain.length === 0) return []
  const { changes } = await node.cluster.applyFile({ ...request, dryRun: true, author: author() })
  const updated = changes.filter(({ kind, action }) => kind === "network" && action === "update")
  return plain.filter((network) => updated.some(({ name }) => foldName(name) === foldName(network.name)))
}

/**
 * Makes the checks of this host that `network create` and `service create` make: WireGuard, VNIs and published ports.
 * Errors: wireguard_missing, port_taken, forbidden.
 */
function checkOwnHost(call: Call, file: ApplyRequest) {
  const clusterState = call.node.clusterState.of(call.node.clusterState.tenant)
  const networks = Object.entries(file.networks ?? {})
  if (networks.some(([name, { secure }]) => secure && !clusterState.findNetwork(name)))
    call.tunnel?.requireWireguard("secure")
  for (const [name, { vni }] of networks) if (vni !== clusterState.findNetwork(name)?.vni) admitVni(call, vni)
  const ports = networks.flatMap(([, { services = {} }]) =>
    Object.values(services).flatMap(({ publish = [] }) => publish),
  )
  // The file may take the ports of a service that waits for a member, which needs the right to publish.
  const present = [...clusterState.publishedServices.values()].flatMap((each) =>
    hasLostMembers(clusterState, each) ? [] : each.publish,
  )
  checkNewPorts(call, ports.map(String), present)
  checkSourcesOfFile(call, file)
}

/** Compares each service's sources with those of its stored version, and of the services whose ports it takes over. */
function checkSourcesOfFile(call: Call, file: ApplyRequest): void {
  const clusterState = call.node.clusterState.of(call.node.clusterState.tenant)
  const ownerOfPort = new Map<string, ServiceRecord>()
  for (const service of clusterState.publishedServices.values())
    for (const mapping of service.publish) ownerOfPort.set(hostPortKey(mapping), service)
  for (const [network, { services = {} }] of Object.entries(file.networks ?? {}))
    for (const [name, entry] of Object.entries(services)) {
      const stored = clusterState.serviceNamed(clusterState.findNetwork(network)?.id ?? "", name)
      const ports = [entry.publish ?? []].flat().map((text) => hostPortKey(parsePortMapping(String(text))))
      const present = [stored, ...ports.map((port) => ownerOfPort.get(port))].filter((each) => each !== undefined)
      if (present.length > 0) checkSources(call, parseSources([entry["publish-from"] ?? ANY_SOURCE].flat()), present)
    }
}

/** Summarises an apply for the audit: `shop --prune: 2 created, 1 removed`. Only the events name each object. */
function auditText({ name = "-", prune, adopt }: ApplyRequest, result: ApplyView | null): string {
  return `${name}${adopt ? " --adopt" : ""}${prune ? " --prune" : ""}${result ? `: ${summaryOf(result.changes)}` : ""}`
}
