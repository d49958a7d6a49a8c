/** The reads of Consul's `/v1/catalog/` and `/v1/health/`. */
import { compareTexts, sortedBy } from "../../../base/sort.ts"
import { forEachInSlices, sortInSlices } from "../../../linux/runtime/slices.ts"
import { foldName } from "../../../model/names.ts"
import { isHidingTag } from "../../../model/proxy/traefik-labels.ts"
import { CHECK_STATUSES } from "../../../model/registry/records.ts"
import { consulText } from "../../errors.ts"
import { DATACENTER } from "../cluster/members.ts"
import { decodeSegment } from "../decode.ts"
import type { ConsulCall, ConsulEndpoint, LocalCall } from "../endpoint.ts"
import { SHAPES, type Shape } from "../filter/shapes.ts"
import { consulJson } from "../respond.ts"
import { tenantOfCall } from "../tenants.ts"
import { answerRead, type CatalogRead } from "./answer.ts"
import { type Criteria, criteriaOf } from "./criteria.ts"
import { checksOf, flatJson, healthJson, type Instance, type ListedNode } from "./formats.ts"
import { NETWORK_META } from "./own-services.ts"
import type { CatalogPart, Scope } from "./selection.ts"

const STATES = ["any", ...CHECK_STATUSES, "unknown", "maintenance"]

interface Read {
  path: string
  summary: string
  /** What the part of the URL after `path` names. */
  rest?: "service name" | "node name" | "check state"
  /**
   * The part of the catalog that is read. The default is the service or node in the path, or else the whole cluster.
   */
  of?: "nodes"
  /** The shape of the elements that `?filter` selects. */
  shape: Shape
  content(selection: CatalogPart, criteria: Criteria, name: string): Promise<unknown>
}

const READS: Read[] = [
  {
    path: "/v1/catalog/nodes",
    summary: "List the cluster's nodes and the external nodes",
    of: "nodes",
    shape: SHAPES.node,
    content: (selection, { hasMeta, filter }) =>
      filter(
        selection
          .nodes()
          .filter(hasMeta)
          .map(({ json }) => json),
      ),
  },
  {
    path: "/v1/catalog/services",
    summary: "List the names of the services with their tags",
    shape: SHAPES.flat,
    content: tagsByService,
  },
  {
    path: "/v1/catalog/service/",
    summary: "List the instances of a service",
    rest: "service name",
    shape: SHAPES.flat,
    content: async (selection, criteria) => criteria.filter(await matching(selection, criteria, flatJson)),
  },
  {
    path: "/v1/catalog/node/",
    summary: "A node and its services by ID",
    rest: "node name",
    shape: SHAPES.service,
    async content(selection, criteria) {
      const services = new Map((await servicesOf(selection, criteria)).map((service) => [service.ID, service]))
      return selection.node ? withNode(selection.node, services) : null
    },
  },
  {
    path: "/v1/catalog/node-services/",
    summary: "A node and the list of its services",
    rest: "node name",
    shape: SHAPES.service,
    content: async (selection, criteria) =>
      selection.node ? withNode(selection.node, await servicesOf(selection, criteria)) : { Node: null, Services: null },
  },
  {
    path: "/v1/health/service/",
    summary: "List the instances of a service with their nodes and checks",
    rest: "service name",
    shape: SHAPES.health,
    async content(selection, criteria) {
      const all = await matching(selection, criteria, healthJson)
      const passes = ({ Checks }: (typeof all)[number]) => Checks.every(({ Status }) => Status === "passing")
      return criteria.filter(criteria.onlyPassing ? all.filter(passes) : all)
    },
  },
  {
    path: "/v1/health/checks/",
    summary: "List the checks of a service",
    rest: "service name",
    shape: SHAPES.check,
    content: async (selection, { hasMeta, filter }) => filter(await checks([], selection.instances(), hasMeta)),
  },
  {
    path: "/v1/health/node/",
    summary: "List the checks of a node and of its services",
    rest: "node name",
    shape: SHAPES.check,
    content: async (selection, { filter }) =>
      filter(await checks(selection.nodes(), selection.instances(), () => true)),
  },
  {
    path: "/v1/health/state/",
    summary: "List the checks with a status, or with any",
    rest: "check state",
    shape: SHAPES.check,
    async content(selection, { hasMeta, filter }, state) {
      const all = await checks(selection.nodes(), selection.instances(), hasMeta)
      return filter(all.filter(({ Status }) => state === "any" || Status === state))
    },
  },
  ...["catalog", "health"].map(
    (area): Read => ({
      path: `/v1/${area}/connect/`,
      summary: "Always empty: there are no Connect proxies",
      rest: "service name",
      shape: area === "health" ? SHAPES.health : SHAPES.flat,
      content: async () => [],
    }),
  ),
]

const common = { methods: ["GET"] as "GET"[], access: "reading", bodyMaxBytes: 0 } as const

export const catalogEndpoints: ConsulEndpoint[] = [
  {
    ...common,
    local: true,
    path: "/v1/catalog/datacenters",
    summary: "The only datacenter, dc1",
    handle: ({ pretty }) => consulJson([DATACENTER], pretty),
  },
  ...READS.map((read) => ({
    ...common,
    path: read.path,
    summary: read.summary,
    async handle(call: ConsulCall) {
      const what = await parseRead(call, read)
      return what instanceof Response ? what : answerRead(call, what)
    },
  })),
]

/** Returns the parser of an endpoint's requests, or undefined if the endpoint does not read the catalog. */
export function catalogReadOf({ path }: ConsulEndpoint) {
  const read = READS.find((each) => each.path === path)
  return read && ((call: LocalCall) => parseRead(call, read))
}

async function parseRead(call: LocalCall, read: Read): Promise<CatalogRead | Response> {
  const { path, rest, shape } = read
  const name = decodeSegment(call.rest)
  if (name === null) return consulText(400, `Invalid ${rest}: malformed encoding`)
  if (rest && name === "") return consulText(400, `Missing ${rest}`)
  if (rest === "check state" && !STATES.includes(name))
    return consulText(400, `Invalid check state: ${JSON.stringify(name)}`)
  const criteria = await criteriaOf(call, shape)
  if (criteria instanceof Response) return criteria
  const key = `${path}${foldName(name)} ${criteria.key}`
  const scope = { ...scopeOf(read, name, tenantOfCall(call)), workload: call.caller.workload }
  return { scope, key, content: (each) => read.content(each, criteria, name) }
}

function scopeOf({ path, rest, of }: Read, name: string, tenant: string): Scope {
  const common = { tenant, withChecks: path.startsWith("/v1/health/") }
  if (rest === "service name") return { of: "service", name, ...common }
  return rest === "node name" ? { of: "node", name, ...common } : { of: of ?? "cluster", ...common }
}

/** Returns the instances that have the requested tags and node metadata, each converted by `format`. */
async function matching<T>(selection: CatalogPart, { hasTags, hasMeta }: Criteria, format: (instance: Instance) => T) {
  const found: T[] = []
  await forEachInSlices(await selection.instances(), (instance) => {
    if (hasTags(instance.service) && hasMeta(instance.node)) found.push(format(instance))
  })
  return found
}

async function tagsByService(selection: CatalogPart, criteria: Criteria): Promise<Map<string, string[]>> {
  const all = await matching(selection, { ...criteria, hasTags: () => true }, flatJson)
  const tags = new Map<string, Set<string>>()
  await forEachInSlices(await criteria.filter(all), ({ ServiceName, ServiceTags, ServiceMeta }) => {
    const union = tags.getOrInsert(ServiceName, new Set())
    // Traefik skips all instances of a name by these joined tags, before it judges each instance by its own.
    for (const tag of ServiceTags) if (!(ServiceMeta[NETWORK_META] && isHidingTag(tag))) union.add(tag)
  })
  return new Map(sortedBy(tags, ([name]) => name).map(([name, union]) => [name, [...union]]))
}

async function servicesOf(selection: CatalogPart, { filter }: Criteria) {
  return filter((await selection.instances()).map(({ service }) => service))
}

function withNode({ json }: ListedNode, services: unknown): Map<string, unknown> {
  return new Map(Object.entries({ Node: json, Services: services }))
}

/** Returns the checks of the nodes and of the instances, sorted by node and check ID. */
async function checks(nodes: ListedNode[], instances: Promise<Instance[]>, isWanted: Criteria["hasMeta"]) {
  const all = nodes.filter(isWanted).flatMap((node) => node.checks)
  await forEachInSlices(await instances, (instance) => {
    if (isWanted(instance.node)) all.push(...checksOf(instance))
  })
  return sortInSlices(all, (a, b) => compareTexts(a.Node, b.Node) || compareTexts(a.CheckID, b.CheckID))
}
