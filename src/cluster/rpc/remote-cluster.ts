/** `Cluster` over a connection to a server: what a client node uses. The caller provides the connections. */
import type { Clock } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { SERVER_CALL_BUDGET_MS } from "../../base/limits.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { PeerConnection, Subscription } from "../../transport/peer.ts"
import type { ClusterStateSubscription, Cluster } from "../cluster.ts"
import { type Answer, FOLLOW_METHOD, METHODS, type MethodName, type Params, wireName } from "./methods.ts"
import { batchAssembler } from "./batch-messages.ts"
import type { FollowParams } from "./schemas.ts"

/**
 * A server gets at least this long to answer, even if the call's time budget is used up, for example because this
 * process was blocked.
 */
export const ANSWER_MIN_MS = 500

export interface RemoteClusterOptions {
  /** Returns an existing or new connection to any server. The function is also responsible for reconnecting. */
  connection: () => PeerConnection | Promise<PeerConnection>
  /** Called with a connection whose server has no leader or does not answer in time. */
  switchServer?: (connection: PeerConnection) => void
  clock: Clock
}

/**
 * Returns a `Cluster` that calls a server. Besides the server's own errors, a call can fail with `no_server`
 * (unavailable) if there is no connection within SERVER_CALL_BUDGET_MS, and with peer_timeout or peer_closed
 * (unavailable), after which the call may or may not have been executed.
 */
export function remoteCluster(options: RemoteClusterOptions): Cluster {
  const names = Object.keys(METHODS) as MethodName[]
  const calls = Object.fromEntries(names.map((name) => [name, (params = null) => call(options, name, params)]))
  return {
    ...(calls as unknown as Cluster),
    reportProgrammed: (report) => {
      // If a report is lost, an attach that waits for it continues after its timeout.
      call(options, "reportProgrammed", report).catch(() => {})
    },
    join: async () => {
      throw new OvlError("not_a_server", "join: this node is a client", {
        kind: "forbidden",
        hint: "name a server of the cluster: ovl node ls lists them",
      })
    },
    follow: (fromRevision, onBatch, onEnd, interest, position) =>
      subscribe(options, { fromRevision, interest, ...(position && { position }) }, onBatch, onEnd),
  }
}

/**
 * Makes one call on one connection, and validates the answer. `timeoutMs` defaults to SERVER_CALL_BUDGET_MS plus the
 * method's `durationMs`. Errors: peer_timeout, peer_closed, answer_invalid (unavailable), and the server's errors.
 */
export async function callServer<N extends MethodName>(
  connection: PeerConnection,
  name: N,
  params: Params<N>,
  timeoutMs: number = budgetOf(name, params),
): Promise<Answer<N>> {
  const answer = METHODS[name].answer.safeParse(await connection.call(wireName(name), params, { timeoutMs }))
  if (answer.success) return answer.data as Answer<N>
  throw answerInvalid(wireName(name), answer.error.issues[0]?.message)
}

/** Returns a call's total time budget in milliseconds, for connecting, the answer, and a retry on another server. */
function budgetOf<N extends MethodName>(name: N, params: Params<N>): number {
  const durationMs = METHODS[name].durationMs as ((params: Params<N>) => number) | undefined
  return SERVER_CALL_BUDGET_MS + (durationMs?.(params) ?? 0)
}

async function call<N extends MethodName>(
  options: RemoteClusterOptions,
  name: N,
  params: Params<N>,
): Promise<Answer<N>> {
  const { clock } = options
  const end = clock.monotonic() + budgetOf(name, params)
  const leftMs = () => Math.max(0, Math.round(end - clock.monotonic()))
  for (let mayRepeat = METHODS[name].repeatable ?? false; ; mayRepeat = false) {
    const connection = await connectWithin(options, leftMs())
    try {
      return await callServer(connection, name, params, Math.max(ANSWER_MIN_MS, leftMs()))
    } catch (thrown) {
      const { code } = asOvlError(thrown)
      if (code === "no_leader" || code === "peer_timeout") options.switchServer?.(connection)
      if (code !== "peer_closed" || !mayRepeat) throw thrown
    }
  }
}

/**
 * Gets a connection to a server within `timeoutMs`. Errors: `no_server` (unavailable) if connecting fails or takes too
 * long. A server's refusal is passed on unchanged.
 */
export function connectWithin({ connection, clock }: RemoteClusterOptions, timeoutMs: number): Promise<PeerConnection> {
  return new Promise((resolve, reject) => {
    const cancel = clock.after(timeoutMs, () => reject(noServer("none was reached in time")))
    const fail = (thrown: unknown) => {
      const error = asOvlError(thrown)
      const isFinal = error.code === "no_server" || error.kind === "forbidden"
      reject(isFinal ? error : noServer(error.message, thrown))
    }
    Promise.try(connection).then(resolve, fail).finally(cancel)
  })
}

function subscribe(
  options: RemoteClusterOptions,
  params: FollowParams,
  onBatch: (batch: ChangeBatch) => void,
  onEnd: (error: OvlError) => void,
): ClusterStateSubscription {
  let closed = false
  let subscription: Subscription | null = null
  const end = (error: OvlError) => {
    if (closed) return
    closed = true
    subscription?.close()
    onEnd(error)
  }
  const assemble = batchAssembler(onBatch, (why) => end(answerInvalid(FOLLOW_METHOD, why)))
  const onMessage = (message: unknown) => {
    if (!closed) assemble(message)
  }
  const onServerEnd = (error?: OvlError) => end(error ?? noServer("the server ended the stream of changes"))
  connectWithin(options, SERVER_CALL_BUDGET_MS).then((connection) => {
    if (!closed) subscription = connection.subscribe(FOLLOW_METHOD, params, onMessage, onServerEnd)
  }, end)
  return {
    close: () => {
      closed = true
      subscription?.close()
    },
  }
}

function noServer(why: string, cause?: unknown): OvlError {
  return new OvlError("no_server", `cluster: no server answers: ${why}`, {
    hint: "check that a server runs and that this node reaches its --bind port",
    cause,
  })
}

function answerInvalid(method: string, why = "malformed"): OvlError {
  return new OvlError("answer_invalid", `answer to ${method}: ${why}`, {
    hint: "check that both nodes run the same version: ovl node ls",
  })
}
