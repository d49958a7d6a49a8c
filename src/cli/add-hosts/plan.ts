/** Decides what `ovl node add` does with each host, and in which order. */
import { OvlError } from "../../base/errors.ts"
import { CONFIG_PATH } from "../../linux/host/installed-service.ts"
import { foldName } from "../../model/names.ts"
import type { NodeView } from "../../model/nodes/node.ts"
import { checkNotLimited } from "../../model/nodes/promotion.ts"
import type { RaftView } from "../../model/store/raft.ts"
import type { Inspection } from "./protocol.ts"
import { checkUpgradePath, CLUSTER_VERSION, isAtLeast, OLDEST_VERSION } from "../../model/versions.ts"

/**
 * The actions, in the order in which hosts get them. A node that an earlier run left unhealthy thus stops this run
 * before another node is upgraded. `package` is a node whose upgrade is left to its package manager. `promote`
 * makes a client a server.
 */
const ACTIONS = ["start", "none", "package", "upgrade", "promote", "join"] as const
export type Action = (typeof ACTIONS)[number]

export interface Goal {
  clusterId: string
  nodes: readonly NodeView[]
  /** The version of the executable for this host. */
  version: string
  asServer: boolean
}

export interface Plan {
  action: Action
  name: string
  /** The host's node, or null if the host has yet to join. */
  node: NodeView | null
  /** Whether the host has a node that is stopped or has failed. */
  isDown: boolean
}

const LEAVE_HINT =
  "`ovl leave` on that host stops its workloads and deletes its node's data; then repeat this command. Where that is refused, `ovl uninstall --purge` does the same"

export function isOlder(version: string, than: string): boolean {
  return Bun.semver.order(version, than) < 0
}

/** Errors, all conflicts: host_in_use, name_taken, executable_older, nodes_too_old. */
export function planHost(host: Inspection, goal: Goal): Plan {
  if (host.clusterId !== null && host.clusterId !== goal.clusterId)
    throw inUse(`the host belongs to another cluster, ${host.clusterId}`, LEAVE_HINT)
  if (!isAtLeast(goal.version, OLDEST_VERSION))
    throw new OvlError("executable_older", `the executable is ${goal.version}`, {
      hint: `use ${OLDEST_VERSION} or later`,
    })
  const members = goal.nodes.filter(({ state }) => state !== "left")
  const node = members.find(({ id }) => id === host.nodeId) ?? null
  const newer = [host.version, node?.version].find((version) => version && isOlder(goal.version, version))
  if (newer && !host.isPackaged)
    throw new OvlError("executable_older", `the host has ovl ${newer}, and this executable is ${goal.version}`, {
      hint: "use the newer executable; for a downgrade, run the older one's `ovl install` on the host",
    })
  if (isAtLeast(goal.version, CLUSTER_VERSION)) checkUpgradePath(members, host.name)
  if (node)
    return {
      action: actionForNode(host, node, goal),
      name: node.name,
      node,
      isDown: !host.isRunning || node.state !== "alive",
    }
  if (host.nodeId !== null)
    throw inUse(
      `the host has the data of node ${host.name}, which was removed from the cluster`,
      "`ovl uninstall --purge` on that host stops its workloads and deletes that data; then repeat this command",
    )
  if (host.isRunning) throw inUse("a daemon that has not joined yet runs on the host", "let it join, or stop it")
  const namesake = members.find(({ name }) => foldName(name) === foldName(host.name))
  if (namesake) throw nameTaken(host.name, `the node at ${namesake.address}, whose state is ${namesake.state}`)
  return { action: "join", name: host.name, node: null, isDown: false }
}

function actionForNode(host: Inspection, node: NodeView, { version, asServer }: Goal): Action {
  if (asServer) checkNotLimited(node)
  const isOutdated = [host.version, node.version].some((each) => each !== null && isOlder(each, version))
  if (host.isRunning && !isOutdated) return asServer && node.role === "client" ? "promote" : "none"
  if (host.isPackaged) return host.isRunning ? "package" : "start"
  if (host.hasService) return isOutdated ? "upgrade" : "start"
  throw inUse(
    `node ${node.name} is not a service of \`ovl install\`, so it cannot be ${isOutdated ? "upgraded" : "started"}`,
    "run `ovl install` on that host, with the options of its daemon",
  )
}

function inUse(message: string, hint: string): OvlError {
  return new OvlError("host_in_use", message, { hint })
}

export function nameTaken(name: string, owner: string): OvlError {
  return new OvlError("name_taken", `the name ${name} is taken by ${owner}`, {
    hint: `change the host's name, or set \`name:\` in its ${CONFIG_PATH}; for a node that is gone, see \`ovl explain name_taken\``,
  })
}

/**
 * Sorts the hosts. Nodes that are down come first, because the others may be degraded without them. Within one action,
 * clients come before servers and the leader is last, so that a bad version harms the least.
 */
export function inOrder<Host extends Plan>(hosts: readonly Host[], leader: string | null): Host[] {
  const stage = ({ isDown, action }: Plan) => ACTIONS.indexOf(action) + (isDown ? 0 : ACTIONS.length)
  const weight = ({ node, name }: Plan) => Number(node?.role === "server") + Number(name === leader)
  return hosts.toSorted((a, b) => stage(a) - stage(b) || weight(a) - weight(b))
}

/**
 * Refuses to restart a voter that the quorum needs because other voters are down. One or two servers that all run are
 * restarted, since they have no better moment. Errors: quorum_would_be_lost (conflict).
 */
export function checkRestart({ servers, store }: RaftView, id: string): void {
  const voters = servers.filter(({ role }) => role !== "learner")
  const { alive = [], down = [] } = Object.groupBy(voters, ({ state }) => (state === "alive" ? "alive" : "down"))
  const needed = store === undefined ? Math.floor(voters.length / 2) + 1 : 1
  if (down.length === 0 || alive.length > needed || !alive.some((server) => server.id === id)) return
  const names = down.map(({ name }) => name).join(", ")
  throw new OvlError("quorum_would_be_lost", `a restart would cost the quorum, as these servers are down: ${names}`, {
    hint: "start them, then repeat this command",
  })
}
