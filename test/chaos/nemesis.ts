/** Executes a fault plan on a cluster and ends each fault after its time. */
import { REQUEST_TIMEOUT_MS } from "./kv-clients.ts"
import { HttpConnection } from "../support/http-connection.ts"
import { backOff, delayFault, eventually, holdFault } from "../support/wait.ts"
import { type Fault, type Round, roundText, type Target } from "./fault-plan.ts"
import type { Lull } from "./lull.ts"
import type { Member, ClusterUnderTest } from "./cluster-under-test.ts"

const ALL_ADDRESSES = "0.0.0.0/0"
/** More than RAFT_LOG_MAX_BYTES, in values just below the size limit. */
const FLOOD_BYTES = 72_000_000
const FLOOD_VALUE_BYTES = 500_000
const FLOOD_KEYS = 4
/** More than the reserve of a member, in as many keys as it takes. */
const FILL_BYTES = 16_000_000
const FLOOD_TIMEOUT_MS = 30_000
const FLOOD_PAUSE_MS = 100

export interface NemesisOptions {
  cluster: ClusterUnderTest
  rounds: readonly Round[]
  lull?: Lull
  say: (line: string) => void
}

export interface NemesisCounts {
  rounds: number
  /** Transfers, replacements and floods that the cluster could not complete. */
  refused: number
  leaderChanges: number
  /** In a mixed cluster, the versions that were not seen leading at the start of any round. */
  neverLed: string[]
  /** The traffic that a starved daemon has cut, and the shortages that could not be tried. */
  harm: string[]
}

/** Resolves when every member runs and is connected. */
export async function runNemesis(options: NemesisOptions): Promise<NemesisCounts> {
  const { cluster, rounds, say } = options
  const counts = { rounds: 0, refused: 0, leaderChanges: 0 }
  const harm: string[] = []
  const versions = new Set(cluster.members.map(versionOf))
  const neverLed = versions.size > 1 ? versions : new Set<string>()
  let leader = await cluster.leader()
  const observeLeader = async (): Promise<Member | null> => {
    const now = await cluster.leader()
    if (now !== null && now !== leader) counts.leaderChanges++
    if (now !== null) neverLed.delete(versionOf(now))
    leader = now ?? leader
    return now
  }
  for (const [number, round] of rounds.entries()) {
    if (round.idleForMs !== undefined) await options.lull?.begin(round.idleForMs)
    let now = await observeLeader()
    // Faults may never depose the first leader. The second half of the plan is for the other version then.
    const next = cluster.members.find((member) => neverLed.has(versionOf(member)))
    if (next !== undefined && number >= Math.floor(rounds.length / 2)) {
      say(`${versionOf(next)} has not led yet: transferring leadership to ${next.name}`)
      await makeLeader(cluster, next).catch((error: Error) => say(`  not done: ${error.message}`))
      now = await observeLeader()
    }
    say(`${number + 1} of ${rounds.length}: ${roundText(round)} (${now?.name ?? "no member"} leads)`)
    const done = await Promise.allSettled(
      round.faults.map((fault) => applyFault(cluster, fault, round.holdMs, now, harm)),
    )
    for (const one of done) {
      if (one.status === "fulfilled") continue
      counts.refused++
      say(`  not done: ${(one.reason as Error).message}`)
    }
    counts.rounds++
    await delayFault(round.restMs)
  }
  return { ...counts, neverLed: [...neverLed], harm }
}

const versionOf = (member: Member) => (member.isReleased ? "the release" : "this build")

async function makeLeader(cluster: ClusterUnderTest, member: Member): Promise<void> {
  await cluster.settled()
  await cluster.transfer(member)
  await cluster.settled()
}

/** Starts the fault, waits, and ends it, also after an error. */
async function applyFault(
  cluster: ClusterUnderTest,
  fault: Fault,
  holdMs: number,
  leader: Member | null,
  harm: string[],
): Promise<void> {
  const isForServers = ["replace", "flood", "fill", "starve"].includes(fault.kind)
  const members = [...cluster.members, ...(isForServers ? [] : (cluster.storeMembers ?? []))]
  const resolve = (target: Target): Member =>
    target === "leader" ? (leader ?? members[0]!) : members[target % members.length]!
  const during = async (
    victims: Iterable<Member>,
    begin: (one: Member) => Promise<void>,
    end: (one: Member) => Promise<void>,
  ) => {
    const all = [...new Set(victims)]
    try {
      await Promise.all(all.map(begin))
      await holdFault(holdMs)
    } finally {
      await Promise.all(all.map(end))
    }
  }
  const heal = (one: Member) => one.heal()
  const addresses = (group: readonly Member[]) => group.map((one) => one.address)
  switch (fault.kind) {
    case "kill":
    case "kill-all": {
      const victims = fault.kind === "kill" ? fault.targets.map(resolve) : members
      return during(
        victims,
        (one) => one.kill(),
        (one) => one.start(),
      )
    }
    case "pause":
      return during(
        fault.targets.map(resolve),
        (one) => one.pause(),
        (one) => one.resume(),
      )
    case "cut": {
      const victim = resolve(fault.target)
      const others = members.filter((one) => one !== victim).slice(0, fault.others)
      return during([victim], (one) => one.cut(addresses(others), fault.direction), heal)
    }
    case "isolate":
      return during([resolve(fault.target)], (one) => one.cut([ALL_ADDRESSES], fault.direction), heal)
    case "split": {
      const ordered = fault.order.map(resolve)
      const group = ordered.slice(0, fault.size)
      const rest = ordered.slice(fault.size)
      return during(group, (one) => one.cut(addresses(rest), "both"), heal)
    }
    case "transfer":
      await cluster.transfer(resolve(fault.target))
      return holdFault(holdMs)
    case "replace":
      return cluster.replace(resolve(fault.target))
    case "starve": {
      const untried = (error: Error) => [`a shortage of ${fault.resource} was not tried: ${error.message}`]
      return void harm.push(...(await cluster.starve!(resolve(fault.target), fault.resource).catch(untried)))
    }
    case "flood": {
      const victim = resolve(fault.target)
      const flood = () => writeFlood(cluster, victim, FLOOD_BYTES, FLOOD_KEYS)
      await victim.kill()
      return flood().finally(() => victim.start())
    }
    case "fill": {
      const victim = resolve(fault.target)
      const free = await cluster.fillDisk!(victim)
      try {
        // Without the victim there must be a majority, or the cluster refuses these keys.
        if (cluster.members.length > 2) await writeFlood(cluster, victim, FILL_BYTES, FILL_BYTES / FLOOD_VALUE_BYTES)
        return await holdFault(holdMs)
      } finally {
        free()
        await deleteFlood(cluster)
      }
    }
  }
}

/** The final comparison of the members would otherwise read all these values. */
async function deleteFlood({ members }: ClusterUnderTest): Promise<void> {
  const connection = new HttpConnection(members[0]!.http)
  const isDeleted = () => connection.ask("DELETE", "/v1/kv/flood/?recurse").then(Boolean, () => false)
  await eventually("the values are deleted", isDeleted, FLOOD_TIMEOUT_MS).finally(() => connection.close())
}

/** Writes through the other members. Throws if the volume is not reached in time. */
async function writeFlood(
  { api: dialect, members }: ClusterUnderTest,
  dead: Member,
  bytes: number,
  keys: number,
): Promise<void> {
  const connections = members.filter((member) => member !== dead).map((member) => new HttpConnection(member.http))
  const end = performance.now() + FLOOD_TIMEOUT_MS
  let written = 0
  for (let number = 0; written < bytes && performance.now() < end; number++) {
    const value = String(number).padStart(FLOOD_VALUE_BYTES, "flood ")
    const call = { op: "put", key: `flood/${number % keys}`, value } as const
    const request = { call, form: "plain", consistency: "default" } as const
    const connection = connections[number % connections.length]!
    const answer = await connection.request(dialect.encode(request), REQUEST_TIMEOUT_MS).catch(() => null)
    if (answer !== null && dialect.decode(request, answer).type === "ok") written += FLOOD_VALUE_BYTES
    else await backOff(FLOOD_PAUSE_MS)
  }
  for (const connection of connections) connection.close()
  if (written < bytes) throw new Error(`only ${written} of ${bytes} bytes were written in time`)
}
