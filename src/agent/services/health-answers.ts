/** Tells the nodes that ask which of this node's members pass. A limited node learns only those of its tenants. */
import type { NodeRecord } from "../../model/node.ts"
import {
  encodeHealth,
  type HealthPacket,
  memberTag,
  PART_MAX_ENTRIES,
  PARTS_MAX,
  type PassingEntry,
} from "../../model/services/health-packet.ts"
import { DEFAULT_TENANT, mayServe } from "../../model/tenant.ts"
import type { AgentContext } from "../components.ts"
import type { MemberChecks } from "./member-checks.ts"

export interface HealthAnswersOptions extends Pick<AgentContext, "nodeId" | "catalog"> {
  memberChecks: Pick<MemberChecks, "passing">
  send: (to: string, payload: Uint8Array) => void
}

interface PassingList {
  version: number
  /** At least one. */
  parts: PassingEntry[][]
}

export class HealthAnswers {
  readonly #o: HealthAnswersOptions
  /** For each result of `passing`, by the tenants of the asking node. */
  readonly #lists = new WeakMap<object, Map<string, PassingList>>()

  constructor(options: HealthAnswersOptions) {
    this.#o = options
  }

  /** Without a list that it can send, it does not answer. The asking node then goes by its catalog. */
  answer({ round, version: known }: HealthPacket, asker: NodeRecord, source: string): void {
    const list = this.#listFor(asker)
    if (!list || list.parts.length > PARTS_MAX) return
    const { version, parts } = list
    const head = { kind: "healthAnswer", from: this.#o.nodeId, to: asker.id, round, version } as const
    if (known === version) return this.#o.send(source, encodeHealth({ ...head, part: 0, parts: 0, entries: [] }))
    for (const [part, entries] of parts.entries())
      this.#o.send(source, encodeHealth({ ...head, part, parts: parts.length, entries }))
  }

  #listFor(asker: NodeRecord): PassingList | null {
    const { catalog, memberChecks } = this.#o
    const passing = memberChecks.passing()
    if (!passing) return null
    return this.#lists.getOrInsert(passing, new Map()).getOrInsertComputed(asker.tenants?.join() ?? "*", () => {
      const entries = passing
        .filter(({ service }) => mayServe(asker, catalog.networks.get(service.networkId)?.tenant ?? DEFAULT_TENANT))
        .map(({ service, endpoint, failsIn }): PassingEntry => [memberTag(service.id, endpoint), failsIn])
      const count = Math.max(1, Math.ceil(entries.length / PART_MAX_ENTRIES))
      const parts = Array.from({ length: count }, (_, at) =>
        entries.slice(at * PART_MAX_ENTRIES, (at + 1) * PART_MAX_ENTRIES),
      )
      return { version: Bun.hash.xxHash32(entries.join()) || 1, parts }
    })
  }
}
