/** Rates, events and problems of the nodes. Visible nodes are polled with each request, the others round-robin. */
import type { Activity, NetworkPath, RequestParams, RequestResult, Traffic } from "../../model/diagnostics/requests.ts"
import type { EventView } from "../../model/event.ts"
import type { NodeView, Problem } from "../../model/node.ts"

/** Events that the page keeps. */
export const EVENTS_MAX = 500
/** Number of nodes that are not drawn to include in one request. */
const OTHERS_AT_ONCE = 20
/** A rate is the mean over this many intervals, so that one ping a second gives a steady figure. */
const READINGS_KEPT = 4
/** A host shows a repair for this time. */
const REPAIRED_MS = 5_000
/** Every node reports these events; only those of the page's own node are used. */
const CLUSTER_EVENT = /^(network|node|service|tenant|rule|route|takeover)_|^endpoint_taken$/
/** Each node of a network reports the changes of its members, within this time of the others. */
const SAME_CHANGE_MS = 10_000

/** Bytes per second. */
export interface Rate {
  receive: number
  transmit: number
  totals: Traffic
}

export interface HostActivity {
  /** By `rateKey`. */
  rates: ReadonlyMap<string, Rate>
  problems: Problem[]
  /** Missing if the node has not answered, or is older; empty unless it is drawn. */
  paths?: NetworkPath[]
  isRepaired: boolean
  /** Why the node has not answered. */
  failure: string | null
  /** When it last answered, by the browser's clock. */
  answeredAt: number | undefined
}

export interface ClusterActivity {
  /** By name. */
  hosts: ReadonlyMap<string, HostActivity>
  /** The newest first. */
  events: EventView[]
}

/** `endpoint` null: the network's VXLAN device. */
export function rateKey(network: string, endpoint: string | null, way: Traffic["way"] = "overlay"): string {
  return `${network} ${endpoint ?? ""} ${way}`
}

interface NodeState {
  since: number
  readings: Activity[]
  repairedAt: number
  answeredAt: number
}

export class ActivityTracker {
  readonly #states = new Map<string, NodeState>()
  #activity: ClusterActivity = { hosts: new Map(), events: [] }
  #turn = 0

  /** The next request. `drawn` has the names of the nodes whose rates are shown. */
  request(nodes: readonly NodeView[], own: string, drawn: readonly string[]): RequestParams<"activity"> {
    const isAlways = ({ name }: NodeView) => name === own || drawn.includes(name)
    const others = nodes.filter((node) => !isAlways(node))
    const first = this.#turn < others.length ? this.#turn : 0
    this.#turn = first + OTHERS_AT_ONCE
    const asked = [...nodes.filter(isAlways), ...others.slice(first, this.#turn)]
    return Object.fromEntries(
      asked.map(({ id, name }) => [id, { since: this.#states.get(id)?.since ?? 0, traffic: drawn.includes(name) }]),
    )
  }

  apply(nodes: readonly NodeView[], own: string, results: Record<string, RequestResult<"activity">>): ClusterActivity {
    const hosts = new Map<string, HostActivity>()
    const events: EventView[] = []
    for (const { id, name } of nodes) {
      const result = results[id]
      const host = result ? this.#hostOf(id, result) : this.#activity.hosts.get(name)
      if (host) hosts.set(name, host)
      if (result && "answer" in result)
        events.push(...result.answer.events.filter(({ type }) => name === own || !CLUSTER_EVENT.test(type)))
    }
    const known = this.#activity.events
    const all = [...events.reverse(), ...known].sort((a, b) => b.time.localeCompare(a.time))
    this.#activity = { hosts, events: events.length > 0 ? withoutEchoes(all).slice(0, EVENTS_MAX) : known }
    return this.#activity
  }

  #hostOf(id: string, result: RequestResult<"activity">): HostActivity {
    const known = this.#states.get(id)
    if ("failure" in result)
      return {
        rates: new Map(),
        problems: [],
        isRepaired: false,
        failure: result.failure,
        answeredAt: known?.answeredAt,
      }
    const { answer } = result
    const last = answer.events.at(-1)
    const hasRepair = known !== undefined && answer.events.some(({ type }) => type === "repaired")
    const state = {
      since: last ? Date.parse(last.time) + 1 : (known?.since ?? 0),
      readings: [...(known?.readings ?? []).filter(({ traffic }) => traffic.length > 0).slice(-READINGS_KEPT), answer],
      repairedAt: hasRepair ? Date.now() : (known?.repairedAt ?? 0),
      answeredAt: Date.now(),
    }
    this.#states.set(id, state)
    const isRepaired = Date.now() - state.repairedAt < REPAIRED_MS
    const { problems, paths } = answer
    const rates = ratesBetween(state.readings[0]!, answer)
    return { rates, problems, paths, isRepaired, failure: null, answeredAt: state.answeredAt }
  }
}

/** Of the reports of one change of a member, keeps the first. The newest event comes first, in both lists. */
function withoutEchoes(events: EventView[]): EventView[] {
  const kept = new Map<string, EventView>()
  const isFirst = (event: EventView) => {
    if (!event.type.startsWith("member_")) return true
    const key = `${event.fields.network} ${event.message}`
    const earlier = kept.get(key)
    if (earlier && earlier.node !== event.node && Date.parse(event.time) - Date.parse(earlier.time) < SAME_CHANGE_MS)
      return false
    kept.set(key, event)
    return true
  }
  return events.toReversed().filter(isFirst).reverse()
}

/** Gives no rate across a counter reset (new device) or a clock reset (daemon restart). */
function ratesBetween(before: Activity, now: Activity): Map<string, Rate> {
  const keyOf = ({ network, endpoint, way }: Traffic) => rateKey(network, endpoint, way)
  const earlier = new Map(before.traffic.map((row) => [keyOf(row), row]))
  const seconds = (now.readAtMs - before.readAtMs) / 1_000
  return new Map(
    now.traffic.map((totals) => {
      const old = earlier.get(keyOf(totals)) ?? totals
      const rate = (way: "receive" | "transmit") =>
        seconds > 0 ? Math.max(0, totals[way].bytes - old[way].bytes) / seconds : 0
      return [keyOf(totals), { receive: rate("receive"), transmit: rate("transmit"), totals }]
    }),
  )
}

/** `784 bit/s`, `1.2 Mbit/s`. */
export function rateText(bytesPerSecond: number): string {
  const bits = Number((bytesPerSecond * 8).toPrecision(3))
  const step = Math.min(3, Math.floor(Math.log10(Math.max(1, bits)) / 3))
  const value = bits / 1_000 ** step
  return `${value.toFixed(step > 0 && value < 10 ? 1 : 0)} ${["", "k", "M", "G"][step]}bit/s`
}
