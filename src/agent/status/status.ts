/** `ovl status`: this node's and the cluster's health first, then facts. */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { type ForwardingView, healthOf, type Problem, type StatusView } from "../../model/node.ts"
import { networkUsesTunnel } from "../../model/paths.ts"
import { EMBEDDED } from "../../model/store-url.ts"
import { narrowestOf, nodeView, overlayMtu } from "../../model/views.ts"
import { encryptionProblems, overlapProblems, versionProblems } from "./catalog-problems.ts"
import type { StatusFacts } from "./status-facts.ts"
import { isReportedAsServer, serverProblems } from "./server-problems.ts"
import type { Components } from "../components.ts"
import type { Identity } from "../host/identity.ts"
import type { Health, LocalNode } from "../node-api.ts"

/** Users see problems and metrics in the order of these sources. Those of other components follow. */
const PROBLEM_ORDER = [
  ...["quorum", "kernel", "underlay", "paths", "vtep", "networkMtus", "tunnel", "names"],
  ...["docker", "guests", "wireguardRelays", "workloads", "secureContainers", "host", "auditFile", "server", "catalog"],
]
const MEASURE_ORDER = ["names", "tunnel", "traffic"]

export interface HealthOptions {
  node: LocalNode
  identity: Identity
  components: Pick<Components, "problems" | "measures">
  /** The parts of the document that components fill in. */
  sections(): Pick<StatusFacts, "kernel" | "tunnel" | "paths" | "backup" | "dns" | "cni">
}

export function nodeHealth(options: HealthOptions): Health {
  return {
    status: async () => statusView(await gatherFacts(options)),
    measures: () => inOrder(MEASURE_ORDER, options.components.measures()),
  }
}

async function gatherFacts({ node, identity, components, sections }: HealthOptions): Promise<StatusFacts> {
  const { name, role, version, catalog, server } = node
  const { info, atLeader, refusal } = await askCluster(node)
  return {
    nodeId: node.id,
    self: { name, address: identity.address, role, version },
    catalog,
    info,
    servers: atLeader ?? server?.view() ?? null,
    here: server?.status() ?? null,
    clusterId: identity.clusterId,
    ...sections(),
    components: components.problems(),
    refusal: refusal ?? server?.refusal() ?? null,
  }
}

/** `atLeader` is the leader's view of the servers. */
async function askCluster({ cluster }: LocalNode) {
  const info = await cluster.info().catch(asOvlError)
  if (info instanceof OvlError) return { info: null, atLeader: null, refusal: info }
  const atLeader = info.leader ? await cluster.raft().catch(() => null) : null
  return { info, atLeader, refusal: null }
}

function inOrder<T>(first: readonly string[], bySource: Record<string, T[]>): T[] {
  return [...new Set([...first, ...Object.keys(bySource)])].flatMap((name) => bySource[name] ?? [])
}

/**
 * The `status` document. `degraded` means no leader, a kernel that is not in sync, a lost voter, or no path to a live node
 * of a shared network; each of these has a problem of level `error`. Warnings follow the errors and do not change the
 * health. Pure.
 */
export function statusView(facts: StatusFacts): StatusView {
  const { catalog, info } = facts
  const problems = inOrder(PROBLEM_ORDER, {
    ...facts.components,
    quorum: [...serverProblems(facts), ...tokenProblems(facts)],
    kernel: kernelProblems(facts),
    networkMtus: mtuProblems(facts),
    catalog: [
      ...overlapProblems(catalog, facts.nodeId),
      ...nodeProblems(facts),
      ...versionProblems(catalog),
      ...encryptionProblems(catalog),
    ],
  })
  problems.sort((a, b) => Number(a.level === "warning") - Number(b.level === "warning"))
  const leader = info?.leader ? (catalog.nodes.get(info.leader)?.name ?? null) : null
  const self = catalog.nodes.get(facts.nodeId)
  const status: Omit<StatusView, "health" | "problems"> = {
    node: self
      ? nodeView(catalog, self, info?.leader ?? null)
      : { ...facts.self, id: facts.nodeId, voter: false, leader: false, state: "failed" },
    cluster: {
      id: facts.clusterId,
      leader,
      term: info?.term ?? 0,
      index: info?.index ?? catalog.revision,
      servers: [...catalog.nodes.values()].filter((node) => node.role === "server" && node.state === "member").length,
      nodes: [...catalog.nodes.values()].filter((node) => node.state === "member").length,
      ...(info && { store: info.etcd?.url ?? EMBEDDED }),
      ...(info?.big && { big: true }),
    },
    networks: catalog.networks.size,
    endpoints: info?.endpoints ?? catalog.endpoints.size,
    kernel: {
      inSync: facts.kernel.inSync,
      lastReconcile: facts.kernel.lastReconcile,
      reconcileCpuMs: facts.kernel.reconcileCpuMs,
      repairs: facts.kernel.repairs,
      ...(facts.kernel.hasNativeFirewall && { firewall: "native" as const }),
    },
    ...(facts.kernel.shortcuts.size > 0 && { forwarding: forwardingViews(facts) }),
    ...(facts.backup && { backup: facts.backup }),
    ...(facts.dns && { dns: facts.dns }),
    ...(facts.cni && { cni: facts.cni }),
    ...(facts.tunnel && { tunnel: facts.tunnel }),
    paths: facts.paths ?? [],
  }
  return { ...status, health: healthOf({ ...status, problems }), problems }
}

function forwardingViews({ catalog, kernel }: StatusFacts): ForwardingView[] {
  const views = [...kernel.shortcuts].flatMap(([id, reason]): ForwardingView[] => {
    const network = catalog.networks.get(id)
    return network
      ? [{ network: network.name, tenant: network.tenant, via: reason ? "bridge" : "shortcut", reason }]
      : []
  })
  return views.sort((a, b) => a.network.localeCompare(b.network))
}

/** A server without a leader checks tokens against its own copy of the store. */
function tokenProblems({ here, info }: StatusFacts): Problem[] {
  if (!here || info?.leader) return []
  return [
    {
      code: "tokens_outdated",
      message: "without a leader this server's tokens may be outdated: it accepts those that were revoked since",
      hint: "if a token is exposed, stop this daemon until it can reach the other servers",
      level: "warning",
    },
  ]
}

export function kernelProblems(facts: Pick<StatusFacts, "kernel">): Problem[] {
  const notInSync = facts.kernel.problems.map(
    ({ message, hint }): Problem => ({
      code: "kernel_not_in_sync",
      message,
      hint: hint ? `${hint}; ovl retries automatically` : "ovl retries automatically; the daemon's log has details",
      level: "error",
    }),
  )
  return [...notInSync, ...facts.kernel.conflicts]
}

/** Networks whose MTU has become too large for the underlay. */
function mtuProblems({ catalog }: StatusFacts): Problem[] {
  return [...catalog.networks.values()].flatMap((network): Problem[] => {
    const { name, mtu, secure, tenant } = network
    const narrowest = mtu > 0 && narrowestOf(catalog, tenant)
    if (!narrowest) return []
    const fits = overlayMtu(narrowest, networkUsesTunnel(catalog, network))
    if (mtu <= fits) return []
    const [cause, remedy] =
      mtu > overlayMtu(narrowest, secure)
        ? [`node ${narrowest.name} only supports`, "full-size frames are lost: raise that node's underlay MTU, or"]
        : ["between some of its nodes it uses WireGuard, which carries", "larger packets are fragmented or refused:"]
    const message = `network ${name} has an MTU of ${mtu}, but ${cause} ${fits}`
    return [
      {
        code: "network_too_wide",
        message,
        hint: `${remedy} create the network again without --mtu`,
        level: "warning",
        tenant,
      },
    ]
  })
}

/** Failed nodes that `serverProblems` does not report. */
function nodeProblems(facts: StatusFacts): Problem[] {
  const { catalog } = facts
  return [...catalog.nodes.values()]
    .filter((node) => node.state === "member" && !catalog.alive.has(node.id) && !isReportedAsServer(facts, node.id))
    .map((node) => ({
      code: "node_failed",
      message: `node ${node.name} (${node.address}) does not respond`,
      hint: `start its daemon, or remove it: \`ovl node rm ${node.name}\``,
      level: "warning",
    }))
}
