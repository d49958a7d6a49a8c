/**
 * Finds few rules that allow the given flows and no others. A rule between two groups gets a port only if each end of
 * the one was seen to connect to it on each end of the other. Finding the fewest is a set cover: this is the greedy
 * method, after which rules that others have made needless are dropped.
 */
import { familyOf, parseIp } from "../addresses/ip.ts"
import { formatRulePort, mergePorts, parseRulePort, RULE_PORTS_MAX, type RuleSettings } from "../rules/settings.ts"
import { findPort } from "../services/settings.ts"
import { type SeenFlow, splitFlowEnd } from "./flow.ts"
import type { Group, FlowEnds } from "./flow-ends.ts"

interface Candidate {
  from: Group
  to: Group
  /** By the text of the port. */
  ports: Map<string, { pairs: number; needed: SeenFlow[] }>
}

/** A rule, with the flows that it allows on each of its ports. */
interface Choice extends Omit<Candidate, "ports"> {
  ports: [text: string, flows: SeenFlow[]][]
}

export class RuleFinder {
  readonly #candidates = new Map<Group, Map<Group, Candidate>>()

  constructor(private readonly ends: FlowEnds) {}

  /** Call once for a client, server and port. A flow that is not `isNeeded` has a rule already. */
  add(flow: SeenFlow, isNeeded: boolean): void {
    const port = portOf(flow)
    if (port === null) return
    for (const from of this.ends.groupsOf(flow.from)) {
      const ofClient = this.#candidates.getOrInsertComputed(from, () => new Map())
      for (const to of this.ends.groupsOf(flow.to).filter((group) => meansPort(group, flow))) {
        const { ports } = ofClient.getOrInsertComputed(to, () => ({ from, to, ports: new Map() }))
        const seen = ports.getOrInsertComputed(port, () => ({ pairs: 0, needed: [] }))
        if (flow.from !== flow.to && from.ends.has(flow.from) && to.ends.has(flow.to)) seen.pairs++
        if (isNeeded) seen.needed.push(flow)
      }
    }
  }

  /** Yields after each small step, so that the caller can do other work. `rules` has the result at the end. */
  *find(rules: RuleSettings[]): Generator<void> {
    /** By the number of flows that each allowed when it was last counted. That only falls. */
    const queues: Choice[][] = []
    const enqueue = (choice: Choice, gain: number) => {
      queues[gain] ??= []
      queues[gain].push(choice)
    }
    for (const ofClient of this.#candidates.values())
      for (const candidate of ofClient.values()) {
        const choice = choiceOf(candidate)
        yield enqueue(choice, flowsOf(choice).length)
      }
    const rulesOfFlow = new Map<SeenFlow, number>()
    const chosen: Choice[] = []
    for (let gain = queues.length - 1; gain > 0; gain--)
      for (const choice of queues[gain]?.sort((a, b) => rankOf(a) - rankOf(b)) ?? []) {
        const left = flowsOf(choice).filter((flow) => !rulesOfFlow.has(flow)).length
        if (left < gain) enqueue(choice, left)
        else {
          chosen.push(choice)
          for (const flow of flowsOf(choice)) rulesOfFlow.set(flow, (rulesOfFlow.get(flow) ?? 0) + 1)
        }
        yield
      }
    for (const choice of chosen.reverse()) yield void rules.push(...rulesOf(withoutNeedless(choice, rulesOfFlow)))
  }
}

/** Null where no rule has just this flow. */
function portOf({ protocol, port }: SeenFlow): string | null {
  return protocol === "icmp" ? "icmp" : port ? `${port}/${protocol}` : null
}

/** Behind the name of a service, a port of the service means its target, and any other port that of the members. */
function meansPort({ service }: Group, { to, protocol, port }: SeenFlow): boolean {
  if (!service) return true
  const known = protocol === "tcp" || protocol === "udp" ? findPort(service, { protocol, port: port! }) : undefined
  return splitFlowEnd(to)[0] === "service" ? known !== undefined : (known?.target ?? port) === port
}

function choiceOf({ from, to, ports }: Candidate): Choice {
  // What a workload sends to its own address does not cross the network.
  const all = from.ends.size * to.ends.size - from.ends.intersection(to.ends).size
  const exact = [...ports].filter(([, { pairs }]) => pairs === all)
  return { from, to, ports: exact.map(([text, { needed }]) => [text, needed]) }
}

function flowsOf({ ports }: Choice): SeenFlow[] {
  return ports.flatMap(([, flows]) => flows)
}

function rankOf({ from, to }: Choice): number {
  return from.rank + to.rank
}

/** Leaves out the ports whose flows all have another rule, and takes this one off their counts. */
function withoutNeedless(choice: Choice, rulesOfFlow: Map<SeenFlow, number>): Choice {
  const ports = choice.ports.filter(([, flows]) => {
    if (flows.some((flow) => rulesOfFlow.get(flow) === 1)) return true
    for (const flow of flows) rulesOfFlow.set(flow, rulesOfFlow.get(flow)! - 1)
    return false
  })
  return { ...choice, ports }
}

function rulesOf({ from, to, ports }: Choice): RuleSettings[] {
  // A rule without ports would allow everything.
  if (ports.length === 0) return []
  const texts = ports.map(([text]) => text)
  const isPossible = (a: string, b: string) => !parseIp(a) || !parseIp(b) || familyOf(a) === familyOf(b)
  return from.selectors.flatMap((client) =>
    to.selectors
      .filter((server) => isPossible(client, server))
      .map((server) => ({ from: client, to: server, ports: texts })),
  )
}

/** One rule for each pair of selectors, with neighbouring ports as a range; more where one cannot hold the ports. Sorted. */
export function joinRules(rules: readonly RuleSettings[]): RuleSettings[] {
  const byPair = Map.groupBy(rules, ({ from, to }) => `${from}\n${to}`)
  return [...byPair.keys()].sort().flatMap((pair) => {
    const same = byPair.get(pair)!
    const all = same.flatMap((rule) => rule.ports.map(parseRulePort))
    const ports = mergePorts(all, { joinsAdjacent: true }).map(formatRulePort)
    const parts = Map.groupBy(ports, (_, at) => Math.floor(at / RULE_PORTS_MAX))
    return Array.from(parts.values(), (part) => ({ ...same[0]!, ports: part }))
  })
}
