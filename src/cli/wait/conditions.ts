/** The conditions of `wait --for`: their syntax, `word` or `noun=NAME:state`, and how each is checked. */
import { nullIfNotFound } from "../../base/errors.ts"
import type { Client } from "../../client/client.ts"
import { lostFamily } from "../../model/services/families.ts"
import { nearest, usageError } from "../usage-error.ts"

/** The result of a check. */
export interface Seen {
  met: boolean
  /** The current state as text. */
  now: string
  /** Exit status of an exited workload. */
  exitCode?: number | null
}

export interface Condition {
  text: string
  check(client: Client): Promise<Seen>
}

type Check = (client: Client, name: string, state: string) => Promise<Seen>

interface Kind {
  /** Accepted states, the default first; empty if the condition has none. */
  states: readonly string[]
  /** Placeholder of the value after `=`, or null. */
  names: "NAME" | "SERVICE/NAME" | "N" | null
  check: Check
}

const KINDS: Record<string, Kind> = {
  leader: { names: null, states: [], check: leader },
  healthy: { names: null, states: [], check: healthy },
  "in-sync": { names: null, states: [], check: inSync },
  nodes: { names: "N", states: [], check: nodes },
  node: { names: "NAME", states: ["alive", "failed", "left", "gone"], check: node },
  network: { names: "NAME", states: ["present", "gone"], check: network },
  endpoint: { names: "NAME", states: ["up", "present", "gone"], check: endpoint },
  workload: { names: "NAME", states: ["exited", "running", "gone"], check: workload },
  service: { names: "NAME", states: ["passing", "present", "gone"], check: service },
  member: { names: "SERVICE/NAME", states: ["passing", "critical", "draining", "gone"], check: member },
}

/** The syntax of all conditions, for help and errors. */
export const CONDITIONS: readonly string[] = Object.entries(KINDS).map(([word, { names, states }]) => {
  if (names === null) return word
  return states.length === 0 ? `${word}=${names}` : `${word}=${names}[:${states.join("|")}]`
})

/** Parses one value of `--for`. Errors: condition_unknown, condition_invalid (usage). */
export function parseCondition(text: string): Condition {
  const equals = text.indexOf("=")
  const word = equals < 0 ? text : text.slice(0, equals)
  const kind = Object.hasOwn(KINDS, word) ? KINDS[word]! : null
  if (kind === null) {
    const suggestion = nearest(word, Object.keys(KINDS))
    const list = `one of ${CONDITIONS.join(", ")}`
    const message = `--for: "${text}" is not a condition`
    throw usageError(
      "condition_unknown",
      message,
      suggestion === undefined ? list : `did you mean "${suggestion}"? ${list}`,
    )
  }
  const [name = "", state, ...more] = equals < 0 ? [] : text.slice(equals + 1).split(":")
  if (
    !isComplete(kind, name, equals >= 0) ||
    more.length > 0 ||
    (state !== undefined && !kind.states.includes(state))
  ) {
    const usage = CONDITIONS.find((each) => each.split("=", 1)[0] === word)!
    throw usageError("condition_invalid", `--for: "${text}" is incomplete or wrong`, `write it as ${usage}`)
  }
  return { text, check: (client) => kind.check(client, name, state ?? kind.states[0] ?? "") }
}

function isComplete({ names }: Kind, name: string, hasValue: boolean): boolean {
  if (names === null) return !hasValue
  if (names === "SERVICE/NAME") return /^[^/]+\/[^/]+$/.test(name)
  return names === "N" ? /^[1-9]\d{0,5}$/.test(name) : name !== ""
}

async function leader(client: Client): Promise<Seen> {
  const { cluster } = await client.status()
  return {
    met: cluster.leader !== null,
    now: cluster.leader === null ? "there is no leader" : `${cluster.leader} is the leader`,
  }
}

async function healthy(client: Client): Promise<Seen> {
  const { health, problems } = await client.status()
  const why = problems.map(({ message }) => message).join("; ")
  return { met: health === "ok", now: `health is ${health}${health === "ok" || why === "" ? "" : `: ${why}`}` }
}

async function inSync(client: Client): Promise<Seen> {
  const { kernel, node: self } = await client.status()
  return { met: kernel.inSync, now: `the kernel of ${self.name} is ${kernel.inSync ? "" : "not "}in sync` }
}

async function nodes(client: Client, wanted: string): Promise<Seen> {
  const all = await client.list("nodes")
  const alive = all.filter(({ state, unverified }) => state === "alive" && !unverified).length
  const doubt = all.some(({ unverified }) => unverified) ? "; the others are unknown: no server answers" : ""
  return { met: alive >= Number(wanted), now: `${alive} of ${all.length} nodes are alive${doubt}` }
}

async function node(client: Client, name: string, wanted: string): Promise<Seen> {
  const found = await client.get("nodes", name).catch(nullIfNotFound)
  if (found?.unverified) return { met: false, now: `the state of node ${name} is unknown: no server answers` }
  const state = found?.state ?? "gone"
  return { met: state === wanted, now: found ? `node ${name} is ${state}` : `there is no node ${name}` }
}

async function network(client: Client, name: string, wanted: string): Promise<Seen> {
  const exists = (await client.get("networks", name).catch(nullIfNotFound)) !== null
  return { met: exists === (wanted === "present"), now: `there is ${exists ? "a" : "no"} network ${name}` }
}

async function endpoint(client: Client, name: string, wanted: string): Promise<Seen> {
  const found = await client.get("endpoints", name).catch(nullIfNotFound)
  if (!found) return { met: wanted === "gone", now: `there is no endpoint ${name}` }
  if (found.nodeFailed || found.unverified) {
    const why = found.nodeFailed ? `node ${found.node} has failed` : `node ${found.node} or the servers do not answer`
    return { met: wanted === "present", now: `the state of endpoint ${name} is unknown: ${why}` }
  }
  return { met: wanted === "present" || found.state === wanted, now: `endpoint ${name} is ${found.state}` }
}

async function workload(client: Client, name: string, wanted: string): Promise<Seen> {
  const folded = name.toLowerCase()
  const found = (await client.workloads()).find((each) => each.name.toLowerCase() === folded)
  if (!found) return { met: wanted === "gone", now: `there is no workload ${name} on the node that was asked` }
  const { status, exitCode, restarting } = found
  if (restarting) return { met: false, now: `workload ${name} is restarting` }
  if (status === "running") return { met: wanted === status, now: `workload ${name} is running` }
  const statusText = exitCode === null ? "" : `, exit status ${exitCode}`
  return { met: wanted === status, now: `workload ${name} has ended${statusText}`, exitCode }
}

async function service(client: Client, name: string, wanted: string): Promise<Seen> {
  const found = await client.get("services", name).catch(nullIfNotFound)
  if (!found) return { met: wanted === "gone", now: `there is no service ${name}` }
  const passing = found.members.filter(({ health, unverified }) => health === "passing" && !unverified).length
  const unknown = found.members.find(({ unverified }) => unverified)
  const doubt = unknown ? `; the health of ${unknown.name} is unknown: ${unknown.output}` : ""
  const family = lostFamily(found.members)
  const lost = family ? `, none in IPv${family}` : ""
  const now = `${passing} of ${found.members.length} members of service ${name} are passing${lost}${doubt}`
  return { met: wanted === "present" || (wanted === "passing" && passing > 0), now }
}

async function member(client: Client, path: string, wanted: string): Promise<Seen> {
  const [of = "", name = ""] = path.split("/")
  const { members, network } = (await client.get("services", of).catch(nullIfNotFound)) ?? {}
  if (!members) return { met: wanted === "gone", now: `there is no service ${of}` }
  const names = [name, `${name}.${network}`].map((each) => each.toLowerCase())
  const found = members.find((each) => names.includes(each.name.toLowerCase()))
  if (!found) return { met: wanted === "gone", now: `service ${of} has no member ${name}` }
  const health = found.unverified ? "of unknown health" : found.health
  const { output } = found
  return { met: health === wanted, now: `member ${name} of service ${of} is ${health}${output && `: ${output}`}` }
}
