/** Lists the workloads of other nodes, and has those nodes act on them. `ServedTasks` is the other end. */
import { sleep } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { Job } from "../../base/job.ts"
import { KeyedQueue } from "../../base/keyed-queue.ts"
import { randomHex } from "../../base/random.ts"
import { limitedNode } from "../../cluster/nodes/errors.ts"
import { REQUEST_NODES_MAX, type RequestResult } from "../../model/diagnostics/requests.ts"
import { memberNodes } from "../../model/nodes/members.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { ALL_TENANTS, mayServe, tenantOf } from "../../model/tenants/tenant.ts"
import type {
  TaskRequest,
  TaskResult,
  TaskState,
  WorkloadList,
  WorkloadTask,
} from "../../model/workloads/workload-task.ts"
import type { AgentContext } from "../components.ts"
import type { NodeRequests } from "../requests/node-requests.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** Pause before a task without progress is asked about again; doubled each time. */
const POLL_MIN_MS = 20
const POLL_MAX_MS = 500
/** A task is given up when its node has not answered for this time, which is longer than an election. */
const SILENCE_MAX_MS = 15_000

export interface RemoteWorkloadsOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "clock" | "random"> {
  requests: Pick<NodeRequests, "call">
}

/** Errors of all methods: node_limited (forbidden) on a limited node. */
export class RemoteWorkloads {
  /**
   * The leader passes on only a few requests between nodes at a time, so a tenant has one listing under way, and one
   * other request for each node.
   */
  readonly #listings = new Map<string, () => Promise<WorkloadList>>()
  readonly #queue = new KeyedQueue()
  /** The latest failure of a request, by tenant and node. */
  readonly #lastFailures = new Map<string, { failure: string }>()

  constructor(private readonly deps: RemoteWorkloadsOptions) {}

  /** Lists the workloads of all nodes including this one, or only those of `node`. `tenant` may be ALL_TENANTS. */
  async list(tenant: string, node?: NodeRecord): Promise<WorkloadList> {
    this.#requireUnlimited()
    if (node) return this.#queue.run(`${tenant} ${node.id}`, () => this.#list(tenant, [node]))
    const listing =
      this.#listings.get(tenant) ?? new Job(() => this.#list(tenant, this.#nodes()), { isDeferred: true }).run
    this.#listings.set(tenant, listing)
    return listing()
  }

  /**
   * Has the node carry out the task. Resolves when a change is done, or for logs with their output, which `signal`
   * ends. Errors, also of the output: those of the action on that node; workload_node_silent, and for a change
   * outcome_unknown (both unavailable).
   */
  async perform(node: NodeRecord, task: WorkloadTask, signal: AbortSignal): Promise<TaskResult> {
    this.#requireUnlimited()
    if (!servesTenant(node, task.tenant))
      throw new OvlError("workload_not_found", `no workload ${task.name} on node ${node.name}`, { hint: LIST_HINT })
    if (!this.deps.clusterState.alive.has(node.id)) throw nodeSilent(node, "it is down")
    const request: TaskRequest = { ...task, id: randomHex(this.deps.random, 16), step: "start", received: 0 }
    const first = await this.#poll(node, request, ({ state }) => state !== "working" || signal.aborted)
    if (first.state === "working") throw taskLost(node, task, "the caller has not waited for it")
    if (first.state === "done") return first.problems ?? new Blob().stream()
    return this.#output(node, request, first, signal)
  }

  /** Whether this node's access allows `list` and `perform`. */
  get canReach(): boolean {
    return !this.deps.clusterState.nodes.get(this.deps.nodeId)?.tenants
  }

  #output(node: NodeRecord, request: TaskRequest, first: TaskState, signal: AbortSignal): ReadableStream<Uint8Array> {
    let isOver = false
    const cancel = () => {
      if (!isOver) void this.#send(node, { ...request, step: "cancel" })
      isOver = true
    }
    if (signal.aborted) cancel()
    signal.addEventListener("abort", cancel, { once: true })
    const isNews = (each: TaskState) => isOver || each.state !== "output" || each.data !== ""
    const pull = async (stream: ReadableStreamDefaultController<Uint8Array>) => {
      const next = request.received === 0 && isNews(first) ? first : await this.#poll(node, request, isNews)
      isOver ||= next.state !== "output"
      if (isOver || next.state !== "output") return stream.close()
      request.received++
      stream.enqueue(Uint8Array.fromBase64(next.data))
    }
    return new ReadableStream({ pull, cancel }, { highWaterMark: 0 })
  }

  /** Polls the node until `isWanted` accepts the task's state. Rejects if the task has failed or is lost. */
  async #poll(node: NodeRecord, request: TaskRequest, isWanted: (state: TaskState) => boolean): Promise<TaskState> {
    const { clock } = this.deps
    let answeredAt = clock.monotonic()
    for (let pauseMs = POLL_MIN_MS; ; pauseMs = Math.min(2 * pauseMs, POLL_MAX_MS)) {
      const result = await this.#send(node, request)
      if ("answer" in result) {
        const { answer } = result
        answeredAt = clock.monotonic()
        request.step = "continue"
        if (answer.state === "failed") throw errorOn(node, answer.error)
        if (answer.state === "unknown") throw taskLost(node, request, "its daemon has dropped the request")
        if (isWanted(answer)) return answer
      } else if (clock.monotonic() - answeredAt >= SILENCE_MAX_MS) throw taskLost(node, request, result.failure)
      await sleep(clock, pauseMs)
    }
  }

  /** Requests that have waited behind a failure share it, so that their time limits do not add up. */
  #send(node: NodeRecord, request: TaskRequest): Promise<RequestResult<"workloadTask">> {
    const key = `${request.tenant} ${node.id}`
    const earlier = this.#lastFailures.get(key)
    return this.#queue.run(key, async () => {
      const last = this.#lastFailures.get(key)
      if (last && last !== earlier) return last
      const options = { share: request.tenant }
      const result = (await this.deps.requests.call([node.id], "workloadTask", { ...request }, options)).get(node.id)!
      if ("failure" in result) this.#lastFailures.set(key, result)
      else this.#lastFailures.delete(key)
      return result
    })
  }

  async #list(tenant: string, nodes: readonly NodeRecord[]): Promise<WorkloadList> {
    const list: WorkloadList = { workloads: [], problems: [] }
    const asked = nodes.filter((node) => servesTenant(node, tenant))
    for (let at = 0; at < asked.length; at += REQUEST_NODES_MAX) {
      const batch = asked.slice(at, at + REQUEST_NODES_MAX)
      const ids = batch.map(({ id }) => id)
      const results = await this.deps.requests.call(ids, "workloads", { tenant }, { share: tenant })
      for (const node of batch) {
        const result = results.get(node.id)!
        if ("failure" in result) list.problems.push(workloadsMissing(node, result.failure))
        // A limited node speaks only for itself and its tenants.
        for (const view of "answer" in result ? result.answer : [])
          if ([ALL_TENANTS, tenantOf(view)].includes(tenant) && mayServe(node, tenantOf(view)))
            list.workloads.push({ ...view, node: node.name })
      }
    }
    return list
  }

  #nodes(): NodeRecord[] {
    const nodes = memberNodes(this.deps.clusterState.nodes)
    return nodes.sort((a, b) => a.name.localeCompare(b.name))
  }

  #requireUnlimited(): void {
    const { clusterState, nodeId } = this.deps
    const self = clusterState.nodes.get(nodeId)
    if (self?.tenants) throw limitedNode(self.name, "reach the workloads of other nodes")
  }
}

const LIST_HINT = "`ovl ps --all-nodes` lists the workloads of all nodes"

function servesTenant(node: NodeRecord, tenant: string): boolean {
  return tenant === ALL_TENANTS || mayServe(node, tenant)
}

/** The node has written the error for a caller of its own, so the commands in its hint lack the node. */
function errorOn({ name }: NodeRecord, error: Extract<TaskState, { state: "failed" }>["error"]): OvlError {
  const hint = error.hint
    .replace("`ovl ps` lists this node's workloads", LIST_HINT)
    .replace("`ovl ps`", `\`ovl ps --node ${name}\``)
    .replace(/`ovl (logs|stop|start|restart|unpause|rm) /g, `$&--node ${name} `)
  return OvlError.received({ ...error, message: `node ${name}: ${error.message}`, hint })
}

function nodeSilent({ name }: NodeRecord, why: string): OvlError {
  return new OvlError("workload_node_silent", `no answer from node ${name}: ${why}`, { hint: "ovl node ls" })
}

function workloadsMissing({ name }: NodeRecord, why: string): Problem {
  const message = `the workloads of node ${name} are not known: ${why}`
  return newProblem("workload_node_silent", { message, hint: "ovl node ls", about: { nodes: [name] } })
}

function taskLost(node: NodeRecord, { action, name }: WorkloadTask, why: string): OvlError {
  if (action.verb === "logs") return nodeSilent(node, why)
  const message = `${action.verb} ${name}: no answer from node ${node.name}: ${why}; it may have been done`
  return new OvlError("outcome_unknown", message, { hint: LIST_HINT })
}
