/** Problems of the servers for `status`: no leader, lost, full or lagging servers, and how many more may be lost. Pure. */
import { MEMBER_LAG_MAX_ENTRIES } from "../../base/limits.ts"
import { isOfOtherAuthority } from "../../base/matched-texts.ts"
import type { Problem } from "../../model/node.ts"
import type { RaftServerView, RaftView } from "../../model/raft.ts"
import type { StatusFacts } from "./status-facts.ts"

type ServerFacts = Pick<StatusFacts, "info" | "servers" | "here" | "refusal" | "catalog">

export function serverProblems(facts: ServerFacts): Problem[] {
  const failure = facts.here?.failure
  if (failure) return [{ code: failure.code, message: failure.message, hint: failure.hint, level: "error" }]
  const etcd = facts.info?.etcd?.problems ?? []
  return [...etcd, ...(facts.info?.leader ? memberProblems(facts) : [noLeader(facts)])]
}

function memberProblems(facts: ServerFacts): Problem[] {
  const lost = lostVoters(facts)
  const { servers } = facts
  if (!servers) return lost.map((voter) => ({ ...voterProblem(voter, null), level: "error" }))
  const voters = votersOf(servers)
  const isEmbedded = servers.store === undefined
  const running = voters.filter(({ state }) => state !== "failed")
  const stalled = running.filter(({ stalledMs }) => stalledMs !== undefined)
  const spare = voters.length - lost.length - stalled.length - (isEmbedded ? majority(voters.length) : 1)
  return [
    ...lost.map((voter): Problem => ({ ...voterProblem(voter, spare, servers.store), level: "error" })),
    ...stalled.map((voter) => stalledProblem(voter, spare)),
    ...running.flatMap(roomProblems),
    ...servers.servers.filter((server) => server.role === "learner" && lags(server)).map(learnerProblem),
    ...(isEmbedded ? countProblems(voters, servers) : []),
  ]
}

/** True if `serverProblems` already reports the failed node. */
export function isReportedAsServer(facts: ServerFacts, nodeId: string): boolean {
  if (!facts.info?.leader) return false
  const isLearner = facts.servers?.servers.some(({ id, role }) => id === nodeId && role === "learner")
  return isLearner || lostVoters(facts).some(({ id }) => id === nodeId)
}

interface LostVoter {
  id: string
  name: string
  address: string
  /** Time since its last message to the leader; null if unknown. */
  silentMs: number | null
  /** What the leader has tried. */
  unreachable?: string
}

/** From the leader's view; without one, from the nodes' records and heartbeats. */
function lostVoters({ servers, catalog }: ServerFacts): LostVoter[] {
  if (servers?.leader)
    return votersOf(servers)
      .filter(({ state }) => state === "failed")
      .map(({ id, name, address, lastContactMs, unreachable }) => ({
        id,
        name,
        address,
        silentMs: lastContactMs,
        unreachable,
      }))
  return [...catalog.nodes.values()]
    .filter((node) => node.voter && node.state === "member" && !catalog.alive.has(node.id))
    .map(({ id, name, address, peerAddress }) => ({ id, name, address: peerAddress ?? address, silentMs: null }))
}

function votersOf({ servers }: RaftView): RaftServerView[] {
  return servers.filter(({ role }) => role !== "learner")
}

const majority = (voters: number) => Math.floor(voters / 2) + 1

function voterProblem(
  { name, address, silentMs, unreachable }: LostVoter,
  spare: number | null,
  etcdUrl?: string,
): Omit<Problem, "level"> {
  const silence = silentMs === null ? "does not respond" : `has not responded for ${duration(silentMs)}`
  // A server that runs may be unable to use etcd, or refuse to: then it may have changes that no other has.
  const [since, remedy] = etcdUrl
    ? ["has no lease in etcd", "start its daemon, or see `ovl status` there"]
    : [silence, isOfOtherAuthority(unreachable ?? "") ? joinAgain(name) : "start its daemon"]
  return {
    code: "voter_lost",
    message: `server ${name} (${address}) ${since}${tolerance(spare)}${tried([unreachable])}`,
    hint: `${remedy}; if it is permanently lost, \`ovl raft rm ${name}\` and add another with \`ovl join --server\``,
  }
}

/** `spare`: how many more voters may fail; null if unknown. */
function tolerance(spare: number | null): string {
  if (spare === null) return ""
  if (spare < 0) return "; the cluster cannot store changes"
  return spare > 0 ? `; the cluster tolerates the loss of ${spare} more` : "; the cluster stops if another one fails"
}

function stalledProblem({ name, address, stalledMs = 0, noRoomFor }: RaftServerView, spare: number): Problem {
  const cause = noRoomFor ? ": its disk is full" : ""
  return {
    code: "voter_stalled",
    message: `server ${name} (${address}) has stored no change for ${duration(stalledMs)}${cause}${tolerance(spare)}`,
    hint: `${noRoomFor ? "free space on" : "check"} the disk of its data directory; it then catches up by itself`,
    level: "error",
  }
}

function roomProblems({ name, noRoomFor, refuses, stalledMs }: RaftServerView): Problem[] {
  const full = `the disk of server ${name} is full`
  const free = `free space on the disk of its data directory`
  if (refuses) {
    const refused = refuses === "keys" ? "writes of keys and new sessions" : "all changes except deletions"
    const hint = `delete keys, or ${free}; no restart is needed`
    return [{ code: "store_full", message: `${full}: the cluster refuses ${refused}`, hint, level: "error" }]
  }
  if (!noRoomFor || stalledMs !== undefined) return []
  const message = `${full}: it stops storing changes when its reserve is used up`
  return [{ code: "disk_low", message, hint: free, level: "warning" }]
}

function joinAgain(node: string): string {
  return `if \`ovl authority rotate\` has left ${node} out, start it once with a new token: \`ovl join SERVER --token TOKEN\``
}

function tried(failures: readonly (string | undefined)[]): string {
  const known = failures.filter((failure) => failure !== undefined)
  return known.length > 0 ? ` (${known.join("; ")})` : ""
}

function lags({ state, lag, stalledMs }: RaftServerView): boolean {
  return state === "failed" || stalledMs !== undefined || (lag ?? 0) >= MEMBER_LAG_MAX_ENTRIES
}

function learnerProblem({ name, lag, state, progress, noRoomFor }: RaftServerView): Problem {
  const where = state === "failed" ? "does not respond" : `is ${lag} entries behind`
  return {
    code: "learner_lagging",
    message: `server ${name} has no vote yet: it ${where}${progress === "snapshot" ? " and is loading a snapshot" : ""}`,
    hint:
      state === "failed"
        ? `start its daemon, or remove it: \`ovl raft rm ${name}\``
        : `${noRoomFor ? "free space on its disk; " : ""}it becomes a voter automatically when it has caught up`,
    level: "warning",
  }
}

function countProblems(voters: readonly RaftServerView[], { servers }: RaftView): Problem[] {
  const hasNonVoters = servers.length > voters.length
  if (voters.length === 1 && !hasNonVoters)
    return [
      {
        code: "single_server",
        message: "there is only one server: if its disk is lost, so is the cluster",
        hint: "add two: `ovl token create --role server`, then `ovl join --server`; or save backups: `ovl backup save FILE`",
        level: "warning",
      },
    ]
  if (voters.length % 2 === 1 || hasNonVoters) return []
  return [
    {
      code: "even_voters",
      message: `${voters.length} voting servers tolerate no more failures than ${voters.length - 1}`,
      hint: "add a server, or remove one",
      level: "warning",
    },
  ]
}

/** Only these errors are final. Others, such as a certificate that a wrong clock makes invalid, are temporary. */
export const MEMBERSHIP_ENDED = new Set(["not_member", "wrong_recovery_epoch"])
const REJOIN = "`ovl down --all` ends the workloads here and deletes this node's data; then `ovl join` with a new token"

function noLeader({ refusal, here, servers, catalog, info }: ServerFacts): Problem {
  const level = "error"
  if (refusal?.kind === "forbidden")
    return {
      code: refusal.code,
      message: `the cluster rejects this node: ${refusal.message}`,
      hint: MEMBERSHIP_ENDED.has(refusal.code) ? REJOIN : refusal.hint,
      level,
    }
  const code = "no_leader"
  if (info?.etcd) {
    const message = `no leader: no server is known to hold the lease in ${info.etcd.url}`
    return { code, message, hint: "existing traffic continues; check etcd, and the servers' connections to it", level }
  }
  const ifLeftOut = `existing traffic continues; ${joinAgain("this node")}; if the servers have moved: \`ovl join ADDR\``
  if (!here || !servers) {
    const message = refusal?.message ?? "the cluster has no leader"
    if (isOfOtherAuthority(message)) return { code, message, hint: ifLeftOut, level }
    return { code, message, hint: "existing traffic continues; start a server, or check the connection to it", level }
  }
  const otherVoters = votersOf(servers).filter(({ id }) => id !== here.self)
  const missing = otherVoters.filter(({ state }) => state === "failed")
  const others = missing.length > 0 ? missing : otherVoters
  const names = others.map(({ id, name }) => catalog.nodes.get(id)?.name ?? name).join(", ")
  const since = here.lastContactMs === null ? "" : `; last contact with a leader ${duration(here.lastContactMs)} ago`
  const voters = votersOf(servers).length
  const message = `no leader: ${majority(voters)} of ${voters} servers must run and reach each other${since}${tried(others.map(({ unreachable }) => unreachable))}`
  if (isOfOtherAuthority(message)) return { code, message, hint: ifLeftOut, level }
  return {
    code,
    message,
    hint:
      names === ""
        ? "this server waits for the server that it joins; check that it runs"
        : `existing traffic continues; start ${names}, or check the connection; if they have moved, start this server with \`ovl join ADDR\`; if they are permanently lost: \`ovl raft recover\``,
    level,
  }
}

/** Formats a duration: `900 ms`, `12 s`, `3 min`. */
function duration(ms: number): string {
  if (ms < 1_000) return `${Math.round(ms)} ms`
  if (ms < 120_000) return `${Math.round(ms / 1_000)} s`
  return `${Math.round(ms / 60_000)} min`
}
