/** In a lab with sites: waits until the nodes have found their paths, and checks that each pair has one. */
import type { StatusView } from "../../../model/nodes/node.ts"
import { pairText } from "../../../model/tunnel/usage.ts"
import { PATH_KINDS } from "../../expectation.ts"
import { dropsAll } from "../../faults/fault.ts"
import { PATH_SEARCH_MS, PATH_STEADY_MS, REPLY_TIMEOUT_MS } from "../../limits.ts"
import type { LabPaths } from "../../paths.ts"
import { areConnected, cutBy, hostsWithLeader, type LabHost, type Topology } from "../../topology.ts"
import type { Check, Findings } from "../check.ts"
import {
  loadVerifyContext,
  networkPeers,
  pathTo,
  type VerifiedHost,
  type VerifyContext,
  withPlainWorkloads,
} from "../context.ts"
import { ping } from "../ping.ts"

const STATUS_POLL_MS = 250

interface WantedPath {
  from: string
  to: string
  kinds: readonly string[]
}

/**
 * Returns the paths that must exist: both directions for each pair of nodes that share a network and reach the servers,
 * except for pairs with loss or much delay.
 */
function wantedPaths(topology: Topology): WantedPath[] {
  const { sites, workloads, faults = [] } = topology
  const hosts = sites ? hostsWithLeader(topology, faults) : []
  const withCuts = cutBy(topology, faults.filter(dropsAll))
  const networksOf = ({ name }: LabHost) =>
    new Set(workloads.flatMap((each) => (each.host === name ? each.networks : [])))
  const between = (a: LabHost, b: LabHost): WantedPath[] => {
    const from = a.name
    const to = b.name
    if (a === b || networksOf(a).isDisjointFrom(networksOf(b))) return []
    if (!areConnected(withCuts, from, to)) return [{ from, to, kinds: ["relay", "tls"] }]
    // Plain VXLAN does not count between sites: a node assumes it until its probes fail, but it never passes a router.
    const kinds = PATH_KINDS.filter((kind) => kind !== "vxlan" || a.site === b.site)
    return areConnected(topology, from, to) ? [{ from, to, kinds }] : []
  }
  return hosts.flatMap((a) => hosts.flatMap((b) => between(a, b)))
}

function hasPath(status: StatusView, { to, kinds }: WantedPath): boolean {
  return kinds.includes(pathTo(status, to)?.kind ?? "none")
}

function report(status: StatusView, wanted: WantedPath, findings: Findings): void {
  const path = pathTo(status, wanted.to)
  const fact = `${wanted.from} to ${wanted.to}: ${path ? pairText(path) : "none"}`
  findings.expect(hasPath(status, wanted), fact, path?.why ? `${fact} (${path.why})` : fact)
}

/**
 * Loads the lab once its nodes have found their paths, or after PATH_SEARCH_MS; the checks then report what is missing.
 * It throws the errors of `loadVerifyContext`.
 */
export async function loadSettledContext(paths: LabPaths, topology: Topology): Promise<VerifyContext> {
  const until = performance.now() + PATH_SEARCH_MS
  const wanted = wantedPaths(topology)
  let context = await loadVerifyContext(paths, topology)
  let steady: { paths: string; since: number } | null = null
  while (wanted.length > 0 && performance.now() < until) {
    // Pings alone prove nothing: until a node gives up a broken path, it alternates between that path and its peer's,
    // and some packets pass.
    const isPassing = await passesPings(context)
    context = await loadVerifyContext(paths, topology)
    const isFound = ({ name, status }: VerifiedHost) =>
      status.kernel.inSync && wanted.every((each) => each.from !== name || hasPath(status, each))
    const statuses = new Map(context.hosts.map(({ name, status }) => [name, status]))
    const found = wanted.map(({ from, to }) => pathTo(statuses.get(from)!, to)?.kind).join()
    if (!isPassing || !context.hosts.every(isFound)) steady = null
    else if (steady === null || steady.paths !== found) steady = { paths: found, since: performance.now() }
    else if (performance.now() - steady.since >= PATH_STEADY_MS) break
    await Bun.sleep(STATUS_POLL_MS)
  }
  return context
}

/** Returns whether pings pass between one pair of workloads for each pair of nodes. */
async function passesPings(lab: VerifyContext): Promise<boolean> {
  const context = withPlainWorkloads(lab)
  const pairs = context.workloads.flatMap((from) => networkPeers(context, from).map((to) => ({ from, to })))
  const crossing = pairs.filter(({ from, to }) => from.host.name < to.host.name)
  const byNodes = new Map(crossing.map((pair) => [`${pair.from.host.name} ${pair.to.host.name}`, pair]))
  const replies = byNodes.values().map(({ from, to }) => ping(from.netns, to.ip, REPLY_TIMEOUT_MS))
  return (await Promise.all(replies)).every(Boolean)
}

export function pathChecks({ topology, hosts }: VerifyContext): Check[] {
  const wanted = wantedPaths(topology)
  const run = (findings: Findings) => {
    for (const each of wanted) report(hosts.find(({ name }) => name === each.from)!.status, each, findings)
  }
  return wanted.length === 0 ? [] : [{ name: "nodes that share a network have a path", run }]
}

/** Checks that both nodes now report the kind of path that an expectation names, as in "A reaches B by tls". */
export async function checkPathKind(a: VerifiedHost, b: VerifiedHost, kind: string, findings: Findings): Promise<void> {
  report(await a.client.status(), { from: a.name, to: b.name, kinds: [kind] }, findings)
  report(await b.client.status(), { from: b.name, to: a.name, kinds: [kind] }, findings)
}
