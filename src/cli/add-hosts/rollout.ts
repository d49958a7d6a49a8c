/** Checks one host through its installer, changes it, and waits until its node works. */
import { asOvlError, messageOf, nullIfNotFound, OvlError } from "../../base/errors.ts"
import { MEMBER_LAG_MAX_ENTRIES } from "../../base/limits.ts"
import { listOf } from "../../base/name-list.ts"
import type { Client } from "../../client/client.ts"
import type { DoctorCheck } from "../../model/diagnostics/doctor.ts"
import type { NodeView, Role } from "../../model/nodes/node.ts"
import { promoteNode } from "../promote-node.ts"
import { assessNode, type Finding } from "./health.ts"
import { checkRestart, type Plan, planHost } from "./plan.ts"
import type { Installer, JoinRoute } from "./protocol.ts"
import { CLUSTER_VERSION, isAtLeast } from "../../model/versions.ts"

/** What the steps for one host need. */
export interface Rollout {
  client: Pick<Client, "status" | "list" | "raft" | "transferLeader" | "createToken" | "remove" | "updateNode" | "get">
  installer: Installer
  /** The role of a new node. With `server`, a client becomes a server too. */
  role: Role
  /** The `--prefer-tunnel` of a new or upgraded node, or undefined for the host's own setting. */
  preferTunnel?: boolean | undefined
  timeoutMs: number
  now(): number
  sleep(ms: number): Promise<void>
  progress(step: string): void
  warn(finding: Finding): void
}

/** The token outlasts the unit's start timeout. It expires unused only if this process cannot revoke it. */
const TOKEN_TTL_MS = 600_000
/**
 * These checks of doctor also fail because another node is down, which this command may be about to repair. A node's
 * health and paths are checked right before its upgrade instead.
 */
const CLUSTER_CHECKS = /^(daemon|way|path|tunnel)\b/
/**
 * These checks of doctor report the host's own firewall. Its rules may be meant as they are, and an upgrade does not
 * change their effect, so a failure is only a warning.
 */
const FIREWALL_CHECKS = /^(firewall|published ports)/
/** A new server has as long to load the store as the unit's start timeout would give it. */
const STORE_LOAD_MS = 180_000
const POLL_MS = 250
const SILENT_WAIT_MS = 2_000
const FAULTS_SHOWN_MAX = 4

/** Returns the plan for the host, and changes nothing. Errors: host_unfit, join_failed, and those of `planHost`. */
export async function checkHost(rollout: Rollout): Promise<Plan> {
  const { client, installer, role } = rollout
  const host = await installer.call("inspect", null)
  const [{ cluster }, nodes] = await Promise.all([client.status(), client.list("nodes")])
  const plan = planHost(host, { clusterId: cluster.id, nodes, version: installer.version, asServer: role === "server" })
  warnOfIgnoredPreference(rollout, plan)
  if (plan.action === "package")
    rollout.warn({
      message: `stays at version ${plan.node?.version}, because a package has installed it`,
      hint: `install version ${installer.version} there with apt, dnf or npm`,
    })
  if (plan.action === "none" || plan.action === "package" || plan.action === "promote") return plan
  await runDoctor(rollout, plan)
  if (plan.action === "join") await findServers(rollout)
  if (plan.action === "upgrade" && isAtLeast(installer.version, CLUSTER_VERSION))
    for (const warning of await installer.call("tryUpgrade", { preferTunnel: rollout.preferTunnel }))
      rollout.warn(warning)
  return plan
}

function warnOfIgnoredPreference({ preferTunnel, warn }: Rollout, { action }: Plan): void {
  if (preferTunnel === undefined || action === "join" || action === "upgrade") return
  const option = preferTunnel ? "--prefer-tunnel" : "--no-prefer-tunnel"
  warn({
    message: `is a node already and keeps its settings, so ${option} does not change it`,
    hint: `to change it, repeat \`ovl install\` there with the arguments that \`systemctl cat ovl\` shows, and ${option}`,
  })
}

async function runDoctor({ installer, progress, warn }: Rollout, { action }: Plan): Promise<void> {
  progress("running doctor")
  const all = await installer.call("doctor", null)
  const checks = all.filter(({ name }) => action === "join" || !CLUSTER_CHECKS.test(name))
  const shown = checks.filter(({ level }) => level === "failed" || (level === "warning" && action === "join"))
  const failed = shown.filter(({ level, name }) => level === "failed" && !FIREWALL_CHECKS.test(name)).map(findingOf)
  if (failed.length > 0)
    throw new OvlError("host_unfit", `doctor has failed: ${messagesOf(failed)}`, { hint: hintsOf(failed) })
  for (const check of shown) warn(findingOf(check))
}

function findingOf({ name, detail, hint }: DoctorCheck): Finding {
  return { message: `${name}: ${detail}`, hint }
}

async function findServers({ client, installer }: Rollout): Promise<JoinRoute> {
  const servers = (await client.raft()).servers.filter(({ state }) => state === "alive")
  if (servers.length === 0) throw new OvlError("no_leader", "the cluster has no leader", { hint: "see `ovl status`" })
  return installer.call("findServers", {
    advertised: servers.map(({ address }) => address),
    others: servers.flatMap(({ otherAddresses = [] }) => otherAddresses),
  })
}

/**
 * Carries out the plan, and returns the working node. Errors: node_unhealthy, and those of the installer and of
 * `promoteNode`.
 */
export async function changeHost(rollout: Rollout, { action, node, name, isDown }: Plan): Promise<NodeView> {
  const { installer, progress } = rollout
  if (node === null) await join(rollout, name)
  else if (action === "upgrade") await upgrade(rollout, node, isDown)
  else if (action === "start") {
    progress("starting the service")
    await installer.call("start", null)
  }
  progress("checking the node and its paths")
  let healthy = await awaitHealthy(rollout, action === "upgrade" ? installer.version : null)
  if (rollout.role === "server" && healthy.node.role === "client" && (action === "join" || action === "promote")) {
    progress("making it a server")
    const wait = { ...rollout, timeoutMs: Math.max(rollout.timeoutMs, STORE_LOAD_MS) }
    // A new host is accepted on the terms of `ovl join --server`. It has no workloads yet that the step could harm.
    await promoteNode(wait, healthy.node.id, { allowUnreachable: action === "join" })
    healthy = await awaitHealthy(rollout, null)
  }
  for (const warning of healthy.warnings) rollout.warn(warning)
  return healthy.node
}

async function join(rollout: Rollout, name: string): Promise<void> {
  const { client, installer } = rollout
  rollout.progress(`joining as ${rollout.role} ${name}`)
  const route = await findServers(rollout)
  const { role, store } = await roleAtJoin(rollout)
  const { id, token } = await client.createToken({ role, uses: 1, ttlMs: TOKEN_TTL_MS, joinOnly: true })
  try {
    await installer.call("join", { ...route, token, role, store, preferTunnel: rollout.preferTunnel })
  } finally {
    await revokeToken(rollout, id)
  }
}

/**
 * A new server joins as a client, so that it gets its vote only when its paths work. It joins as a server if the store
 * is in etcd, where it has no vote.
 */
async function roleAtJoin({ client, role }: Rollout): Promise<{ role: Role; store: string | null }> {
  if (role === "client") return { role, store: null }
  const { store = null } = await client.raft()
  return { role: store === null ? "client" : role, store }
}

async function revokeToken({ client, warn }: Rollout, id: string): Promise<void> {
  try {
    await client.remove("tokens", id).catch(nullIfNotFound)
  } catch (error) {
    warn({ message: `cannot revoke the token ${id}: ${messageOf(error)}`, hint: "it expires within ten minutes" })
  }
}

async function upgrade(rollout: Rollout, node: NodeView, isDown: boolean): Promise<void> {
  const { client, installer, progress } = rollout
  if (!isDown) {
    progress("checking the node before its upgrade")
    await awaitHealthy(rollout, null)
  }
  const raft = await client.raft()
  checkRestart(raft, node.id)
  if (raft.leader === node.name && raft.servers.some(({ role, state }) => role === "voter" && state === "alive")) {
    progress("handing the leadership over")
    await client.transferLeader()
  }
  progress(`upgrading from ${node.version} to ${installer.version}`)
  await installer.call("upgrade", { preferTunnel: rollout.preferTunnel })
}

/** Waits until the node works, and changes nothing. Errors: node_unhealthy. */
export async function awaitHealthy(
  rollout: Rollout,
  version: string | null,
): Promise<{ node: NodeView; warnings: Finding[] }> {
  const began = rollout.now()
  const deadline = began + rollout.timeoutMs
  let isExplained = false
  for (;;) {
    const { node, faults, warnings } = await observe(rollout, version)
    if (node && faults.length === 0) return { node, warnings }
    if (rollout.now() >= deadline)
      throw new OvlError("node_unhealthy", `the node is in the cluster, but not healthy: ${messagesOf(faults)}`, {
        hint: `${faults[0]?.hint}; then repeat this command`,
      })
    if (!isExplained && rollout.now() - began >= SILENT_WAIT_MS) {
      rollout.progress(`waiting: ${messagesOf(faults)}`)
      isExplained = true
    }
    await rollout.sleep(POLL_MS)
  }
}

async function observe({ client, installer }: Rollout, version: string | null) {
  try {
    const report = await installer.call("report", null)
    const nodes = await client.list("nodes")
    const health = assessNode(report, nodes, version)
    for (const message of report.remarks ?? [])
      health.warnings.push({ message, hint: "reboot the host to apply all that was installed" })
    const server = (await client.raft()).servers.find(({ id }) => id === report.status.node.id)
    // The next server may be restarted only when this one counts for the quorum again.
    if (server && (server.state !== "alive" || (server.lag ?? 0) > MEMBER_LAG_MAX_ENTRIES))
      health.faults.push({
        message: `the leader does not replicate to TCP ${server.address}`,
        hint: "see `ovl raft ls`",
      })
    if (server?.unreachable)
      health.warnings.push({
        message: `the leader cannot connect to this server: ${server.unreachable}`,
        hint: `allow TCP to ${server.address} from all nodes`,
      })
    return { node: report.status.node, ...health }
  } catch (thrown) {
    const error = asOvlError(thrown)
    // A daemon that has just been restarted may not answer yet, or may have no leader.
    if (error.kind !== "unavailable") throw thrown
    return { node: null, faults: [error], warnings: [] }
  }
}

function messagesOf(findings: readonly Finding[]): string {
  return listOf([...new Set(findings.map(({ message }) => message))], FAULTS_SHOWN_MAX)
}

function hintsOf(findings: readonly Finding[]): string {
  return [...new Set(findings.map(({ hint }) => hint))].slice(0, FAULTS_SHOWN_MAX).join("; ")
}
