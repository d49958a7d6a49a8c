/** The catalog as this node's own cluster state has it. A view is valid until that state changes. */
import type { LocalNode } from "../../../../agent/node-api.ts"
import { compareTexts, sortedBy } from "../../../../base/sort.ts"
import { snapshotOf } from "../../../../cluster/stream/interest-filter.ts"
import { sortInSlices } from "../../../../linux/runtime/slices.ts"
import { DEFAULT_TENANT, foldName } from "../../../../model/names.ts"
import type { NodeRecord } from "../../../../model/nodes/node.ts"
import { SERF_HEALTH, worstStatus } from "../../../../model/registry/records.ts"
import { members, servers } from "../../cluster/members.ts"
import {
  type Check,
  type CheckJson,
  checksJson,
  consulService,
  type HealthJson,
  type Instance,
  type ListedNode,
  memberNodeJson,
  serfCheck,
} from "../formats.ts"
import { OwnServices } from "../own-services.ts"
import type { CatalogPart, Scope } from "../selection.ts"

/** Only the store knows at which revisions an entry was created and modified. */
const NO_INDEXES = { CreateIndex: 0, ModifyIndex: 0 }

const withIndexes = (check: CheckJson): Check => ({ ...check, ...NO_INDEXES })

type Node = Pick<LocalNode, "id" | "clusterState" | "findings">

export class OfflineView {
  readonly #own: OwnServices

  /** `silent` has the ids of the nodes whose daemon does not answer this node. */
  constructor(
    private readonly node: Node,
    private readonly registered: readonly HealthJson[],
    private readonly silent: ReadonlySet<string>,
  ) {
    this.#own = new OwnServices({ get: () => undefined }, node.clusterState, node.findings)
    this.#own.applyBatch(snapshotOf(node.clusterState, null))
  }

  select(scope: Scope): CatalogPart {
    const registered = scope.tenant === DEFAULT_TENANT ? this.registered : []
    const all = this.#nodes(registered)
    const named = scope.of === "node" ? all.get(foldName(scope.name)) : undefined
    const isInScope = ({ node, service }: Instance) =>
      scope.of === "service"
        ? foldName(service.Service) === foldName(scope.name)
        : scope.of !== "node" || node === named
    return {
      node: named,
      nodes: () => (scope.of === "node" ? (named ? [named] : []) : sortedBy(all.values(), ({ json }) => json.Node)),
      instances: async () =>
        sortInSlices(
          (await this.#instances(scope, all, registered)).filter(isInScope),
          (a, b) => compareTexts(a.node.json.Node, b.node.json.Node) || compareTexts(a.service.ID, b.service.ID),
        ),
    }
  }

  /** Returns the cluster's nodes, and the external nodes that have instances, by their folded names. */
  #nodes(registered: readonly HealthJson[]): Map<string, ListedNode> {
    const { id: self, clusterState } = this.node
    const nodes = new Map<string, ListedNode>()
    for (const { Node: json, Checks } of registered)
      nodes.set(foldName(json.Node), { id: json.ID, json, checks: Checks.filter(({ ServiceID }) => ServiceID === "") })
    for (const record of members(clusterState)) {
      const { id, name } = record
      const json = memberNodeJson(record, NO_INDEXES)
      const others = nodes.get(foldName(name))?.checks.filter(({ CheckID }) => CheckID !== SERF_HEALTH) ?? []
      const serf = serfCheck(id === self || clusterState.alive.has(id), NO_INDEXES)
      nodes.set(foldName(name), { id, json, checks: checksJson(json, [serf, ...others.map(withIndexes)]) })
    }
    return nodes
  }

  async #instances(scope: Scope, nodes: Map<string, ListedNode>, registered: readonly HealthJson[]) {
    const { id, clusterState } = this.node
    const listed = ({ name }: Pick<NodeRecord, "name">) => nodes.get(foldName(name))!
    const byId = new Map(members(clusterState).map((record) => [record.id, listed(record)]))
    const host = clusterState.get("nodes", id)
    const name = scope.of === "service" ? scope.name : undefined
    const own = await this.#own.instances(this.#own.listed(host, scope, name), this.#own.containers(host, scope, name))
    return this.#avoidingSilent([
      ...own.flatMap(({ nodeId, ...rest }) => (byId.has(nodeId) ? { ...rest, node: byId.get(nodeId)! } : [])),
      ...servers(clusterState).map((each) => ({
        node: listed(each),
        service: consulService(each, NO_INDEXES),
        checks: [],
      })),
      ...registered.map(({ Node, Service: service, Checks }) => ({
        node: listed({ name: Node.Node }),
        service,
        checks: Checks.filter(({ ServiceID }) => ServiceID !== "").map(withIndexes),
      })),
    ])
  }

  /**
   * Fails the instances on silent nodes, if their service passes elsewhere. A service's only instances keep their
   * health, because a host's containers may outlive its daemon.
   */
  #avoidingSilent(instances: Instance[]): Instance[] {
    const isSilent = ({ node }: Instance) => this.silent.has(node.id)
    const passes = ({ node, checks }: Instance) => worstStatus([...node.checks, ...checks]) === "passing"
    const served = new Set(instances.flatMap((each) => (passes(each) && !isSilent(each) ? each.service.Service : [])))
    return instances.map((each) => {
      if (!isSilent(each) || !served.has(each.service.Service)) return each
      const failure = { Status: "critical", Output: `node ${each.node.json.Node} does not answer` } as const
      return { ...each, checks: each.checks.map((check) => ({ ...check, ...failure })) }
    })
  }
}
