/**
 * Adds the cause to the problems of paths and of lost nodes. A cause is searched when a problem is read, so that a
 * lasting warning costs nothing while nobody looks at it.
 */
import { sleep, waitAtMost } from "../../base/clock.ts"
import type { RequestResult } from "../../model/diagnostics/requests.ts"
import type { FoundCause, SoughtPacket } from "../../model/diagnostics/sought-packet.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { mayBePlain } from "../../model/tunnel/paths.ts"
import type { AgentContext } from "../components.ts"
import { type CauseSearch, diagnosis } from "../observations/cause-search.ts"
import type { NodeRequests } from "../requests/node-requests.ts"
import type { AddressConflict } from "./address-conflict.ts"
import { blockedWayInTunnel } from "./path-status.ts"
import type { Paths } from "./paths.ts"
import {
  controlConnections,
  controlPackets,
  helloPackets,
  neededPackets,
  vxlanPackets,
  wireguardPackets,
} from "./peer-packets.ts"
import type { Prober } from "./prober.ts"
import type { Problem } from "../../model/problem.ts"

/** The result of a search is used for this long. */
export const RESULT_MAX_AGE_MS = 30_000
/** The longest time for which the reader of a problem waits for its cause. */
const READER_WAIT_MS = 1_500
/** The longest time for which the reader waits for other nodes, which wait for their own searches. */
const PEER_WAIT_MS = READER_WAIT_MS + 300
/** The most problems of paths, and the most lost nodes, whose cause is searched. */
export const SEARCHED_MAX = 8
/** Hellos and WireGuard's probes are repeated within this time while they get no answer. */
const TUNNEL_RETRY_MS = 1_100
/** Searches run one at a time in this order, since those of the tunnel take most of the reader's time. */
const PATH_CODES: readonly string[] = ["path_blocked", "path_lossy", "path_relayed", "handshake_failed"]

/** What this node has found out about a node that does not respond. */
export interface LostNode {
  cause: FoundCause | null
  /** True if the node's daemon has answered a probe, so that it is known to run. */
  isRunning: boolean
  /** The connections that the node needs, such as `TCP port 8300 from a to b`. */
  connections?: string
}

export interface PeerCausesOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "clock"> {
  causes: CauseSearch
  requests: Pick<NodeRequests, "call">
  paths: Pick<Paths, "pairsWith">
  prober: Pick<Prober, "answers" | "measureLoss">
  conflict: Pick<AddressConflict, "watch" | "cause" | "close">
}

interface Search {
  startedAt: number
  done: Promise<unknown>
  /** The result, which is left out while the search runs. */
  result?: LostNode
  /** The result of the search before, which is shown while this one runs. */
  former?: LostNode
}

export class PeerCauses {
  /** The searches for the problems of paths by `keyOf`, and for lost nodes by their id. */
  readonly #ofPaths = new Map<string, Search>()
  readonly #ofLost = new Map<string, Search>()

  constructor(private readonly deps: PeerCausesOptions) {}

  close(): void {
    this.deps.conflict.close()
  }

  /** Searches the causes of the path problems among these problems, and waits a limited time for the results. */
  searchPaths(problems: readonly Problem[]): Promise<void> {
    const ofPaths = PATH_CODES.flatMap((wanted) => problems.filter(({ code, peer }) => code === wanted && peer))
    return this.#update(
      this.#ofPaths,
      ofPaths.map((each) => [keyOf(each), (self) => this.#searchPath(self, each)]),
    )
  }

  /** Asks the nodes at the other end of the failing paths for their problems. Returns the answers by node name. */
  async askPeers(problems: readonly Problem[]): Promise<Map<string, Problem[]>> {
    const { clusterState, clock, requests } = this.deps
    const peers = problems.flatMap(({ peer }) => (peer && clusterState.find("nodes", peer)?.id) ?? [])
    const ids = [...new Set(peers)].slice(0, SEARCHED_MAX)
    if (ids.length === 0) return new Map()
    const query = { since: Number.MAX_SAFE_INTEGER, traffic: false, awaitsCauses: true }
    const asking = requests.call(ids, "activity", Object.fromEntries(ids.map((id) => [id, query])))
    const results = (await waitAtMost(clock, PEER_WAIT_MS, asking)) ?? []
    const problemsOf = (result: RequestResult<"activity">) => ("answer" in result ? result.answer.problems : [])
    return new Map(Array.from(results, ([id, result]) => [clusterState.nameOf("nodes", id), problemsOf(result)]))
  }

  /** Searches why these nodes do not respond, and waits a limited time for the results. */
  searchLost(nodeIds: readonly string[]): Promise<void> {
    const { clusterState, nodeId } = this.deps
    const lost = nodeIds.flatMap((id) => (id === nodeId ? [] : (clusterState.nodes.get(id) ?? [])))
    return this.#update(
      this.#ofLost,
      lost.map((node) => [node.id, (self) => this.#searchLost(self, node)]),
    )
  }

  /** Starts the searches that have no recent result, and forgets the results of symptoms that have ended. */
  async #update(known: Map<string, Search>, symptoms: [string, (self: NodeRecord) => Promise<LostNode>][]) {
    const { clusterState, clock, nodeId, conflict } = this.deps
    const self = clusterState.nodes.get(nodeId)
    const wanted = new Map(symptoms.slice(0, SEARCHED_MAX))
    for (const [key, { result }] of known) if (result && !wanted.has(key)) known.delete(key)
    if (!self || wanted.size === 0) return
    conflict.watch(self.address)
    const running = [...wanted].flatMap(([key, run]) => {
      const last = known.get(key)
      if (last && !last.result) return last.done
      if (last && clock.monotonic() - last.startedAt <= RESULT_MAX_AGE_MS) return []
      const search = this.#start(run(self), this.#resultOf(last))
      known.set(key, search)
      return search.done
    })
    if (running.length > 0) await waitAtMost(clock, READER_WAIT_MS, Promise.all(running))
  }

  /** Returns the problem with the result of its search, or unchanged if there is none. */
  explained(problem: Problem): Problem {
    const result = problem.peer === undefined ? undefined : this.#resultOf(this.#ofPaths.get(keyOf(problem)))
    if (!result) return problem
    return { ...problem, ...diagnosis(problem.message, result.cause, problem.hint) }
  }

  lostNode(nodeId: string): LostNode | undefined {
    return this.#resultOf(this.#ofLost.get(nodeId))
  }

  #resultOf(search: Search | undefined): LostNode | undefined {
    const { former, result = former, startedAt = 0 } = search ?? {}
    if (!result || this.deps.clock.monotonic() - startedAt > 2 * RESULT_MAX_AGE_MS) return undefined
    const isCertain = result.cause !== null && !result.cause.isGuess
    return isCertain ? result : { ...result, cause: this.deps.conflict.cause ?? result.cause }
  }

  #start(running: Promise<LostNode>, former: LostNode | undefined): Search {
    const done = running.then(
      (result) => Object.assign(search, { result }),
      () => Object.assign(search, { result: { cause: null, isRunning: false } }),
    )
    const search: Search = { startedAt: this.deps.clock.monotonic(), done, former }
    return search
  }

  async #searchPath(self: NodeRecord, { code, peer: name = "" }: Problem): Promise<LostNode> {
    const { clusterState, paths, prober, clock } = this.deps
    const [facts] = paths.pairsWith([clusterState.find("nodes", name)?.id ?? ""])
    if (!facts) return { cause: null, isRunning: false }
    const { peer, loss } = facts
    const outer = wireguardPackets(self, peer)
    const find = async (packets: SoughtPacket[], send: () => Promise<unknown>) => ({
      cause: await this.#find(self, peer, packets, send),
      isRunning: true,
    })
    if (code === "path_lossy" && loss) {
      const packets = [...vxlanPackets(self, peer, loss.way), ...(loss.way === "plain" ? [] : outer)]
      return find(packets, () => prober.measureLoss(peer, loss.way))
    }
    if (code !== "path_blocked") {
      const packets = [...outer, ...(code === "handshake_failed" ? helloPackets(self, peer) : [])]
      return find(packets, () => sleep(clock, TUNNEL_RETRY_MS))
    }
    const way = blockedWayInTunnel(facts) ?? "plain"
    return find(vxlanPackets(self, peer, way), () => prober.answers(peer, way))
  }

  /** The rules are only read here, not traced: this node cannot make the other one connect. */
  async #searchLost(self: NodeRecord, node: NodeRecord): Promise<LostNode> {
    const { prober, clusterState } = this.deps
    // From here, the address of a node behind NAT may be that of a stranger.
    const way = mayBePlain(clusterState, self, node) ? "plain" : "tunnel"
    const packets = controlPackets(self, node)
    const [cause, isRunning] = await Promise.all([
      packets.length > 0 ? this.#find(self, node, packets) : null,
      prober.answers(node, way),
    ])
    return { cause, isRunning, connections: controlConnections(self, node) }
  }

  #find(self: NodeRecord, peer: NodeRecord, packets: SoughtPacket[], send?: () => Promise<unknown>) {
    const { causes, clusterState } = this.deps
    return causes.find([...packets, ...neededPackets(self, peer, mayBePlain(clusterState, self, peer))], send)
  }
}

/** The level is part of the key, because a blocked path is an error or a warning depending on where it is blocked. */
function keyOf({ code, peer, level }: Problem): string {
  return `${code} ${peer} ${level}`
}
