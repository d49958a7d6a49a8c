/**
 * Answers other nodes that ask which service members on this node pass their checks. A node that is limited to tenants
 * gets only the members of its tenants.
 */
import type { Family } from "../../model/addresses/ip.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import {
  blockedTag,
  encodeHealth,
  type HealthPacket,
  memberTag,
  PART_MAX_ENTRIES,
  PARTS_MAX,
  type PassingEntry,
  stalledTag,
} from "../../model/services/health-packet.ts"
import { DEFAULT_TENANT, mayServe } from "../../model/tenants/tenant.ts"
import type { AgentContext } from "../components.ts"
import type { MemberChecks } from "./member-checks.ts"

export interface HealthAnswersOptions extends Pick<AgentContext, "nodeId" | "clusterState"> {
  memberChecks: Pick<MemberChecks, "passing">
  blockedFamilies: () => readonly Family[]
  send: (to: string, payload: Uint8Array) => void
}

interface PassingList {
  version: number
  /** The passing members, split into one part per packet. There is always at least one part. */
  parts: PassingEntry[][]
}

/** A node asks over at most two paths: one for plain networks, and one for secure networks. */
const PATHS_PER_NODE_MAX = 2

export class HealthAnswers {
  /**
   * The cached lists of passing members, keyed by the array that `passing` returned and then by the tenants of the
   * asking node and the blocked families.
   */
  readonly #lists = new WeakMap<object, Map<string, PassingList>>()
  /** The latest request on each path, by the id of the asking node. */
  readonly #requests = new Map<string, { request: HealthPacket; source: string }[]>()

  constructor(private readonly deps: HealthAnswersOptions) {}

  /**
   * Sends the list of passing members, or only its version if the asking node has it. If the list is not ready or too
   * long, nothing is sent, and the asking node relies on its cluster state.
   */
  answer(request: HealthPacket, asker: NodeRecord, source: string): void {
    const earlier = this.#requests.get(asker.id)
    if (!earlier) this.#forgetFormerNodes()
    const others = earlier?.filter((each) => each.request.round !== request.round) ?? []
    this.#requests.set(asker.id, [...others, { request, source }].slice(-PATHS_PER_NODE_MAX))
    this.#send(request, asker, source)
  }

  /**
   * Answers each node's latest request again, so that the node need not wait for its next polls. The list is sent
   * twice, because a node lets only a second answer overrule its cluster state.
   */
  announce(): void {
    this.#forgetFormerNodes()
    for (const [id, requests] of this.#requests) {
      const asker = this.deps.clusterState.nodes.get(id)!
      for (const { request, source } of [...requests, ...requests])
        this.#send({ ...request, version: 0 }, asker, source)
    }
  }

  #forgetFormerNodes(): void {
    const { nodes } = this.deps.clusterState
    for (const id of this.#requests.keys()) if (nodes.get(id)?.state !== "member") this.#requests.delete(id)
  }

  #send({ round, version: known }: HealthPacket, asker: NodeRecord, source: string): void {
    const list = this.#listFor(asker)
    if (!list || list.parts.length > PARTS_MAX) return
    const { version, parts } = list
    const head = { kind: "healthAnswer", from: this.deps.nodeId, to: asker.id, round, version } as const
    if (known === version) return this.deps.send(source, encodeHealth({ ...head, part: 0, parts: 0, entries: [] }))
    for (const [part, entries] of parts.entries())
      this.deps.send(source, encodeHealth({ ...head, part, parts: parts.length, entries }))
  }

  #listFor(asker: NodeRecord): PassingList | null {
    const { clusterState, memberChecks } = this.deps
    const passing = memberChecks.passing()
    if (!passing) return null
    const blocked = this.deps.blockedFamilies()
    const key = `${asker.tenants?.join() ?? "*"} ${blocked.join()}`
    return this.#lists.getOrInsert(passing, new Map()).getOrInsertComputed(key, () => {
      const entries = passing
        .filter(({ service }) =>
          mayServe(asker, clusterState.networks.get(service.networkId)?.tenant ?? DEFAULT_TENANT),
        )
        .map(({ service, endpoint, failsIn, isStalled }): PassingEntry => {
          const tagOf = isStalled ? stalledTag : memberTag
          return [tagOf(service.id, endpoint), failsIn]
        })
      for (const family of blocked) entries.push([blockedTag(family), undefined])
      const count = Math.max(1, Math.ceil(entries.length / PART_MAX_ENTRIES))
      const parts = Array.from({ length: count }, (_, at) =>
        entries.slice(at * PART_MAX_ENTRIES, (at + 1) * PART_MAX_ENTRIES),
      )
      return { version: Bun.hash.xxHash32(entries.join()) || 1, parts }
    })
  }
}
