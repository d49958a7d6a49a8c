/**
 * Reports nodes of another cluster that keep calling this server. They expect their own server at this address, as
 * after a boot without the data disk. Their certificates cannot be verified here, so their calls lead to nothing but a
 * report.
 */
import type { Clock } from "../../base/clock.ts"
import { listOf } from "../../base/name-list.ts"
import { daemonAction } from "../../linux/host/installed-service.ts"
import { hostOf } from "../../transport/address.ts"
import type { PeerIdentity } from "../../transport/peer.ts"
import type { Problem } from "../../model/problem.ts"

/** A caller is reported when it has made this many calls, the first and the last at least this far apart. */
const CALLS_MIN = 3
export const CALLING_MIN_MS = 5_000
/** A caller is forgotten after this time without a call. A node that has no server calls every few seconds. */
export const CALLER_SILENCE_MS = 30_000
export const CALLERS_MAX = 64

interface Caller {
  name: string
  host: string
  calls: number
  /** The times of the first and the last call, on the monotonic clock. */
  firstAt: number
  lastAt: number
}

export interface ForeignCallersOptions {
  dataDir: string
  /** The nodes that have a record in this cluster, by id. */
  nodes(): ReadonlyMap<string, unknown>
  /** Whether the cluster has a valid preshared token, with which hosts join by themselves. */
  joinsUnattended?(): boolean
  clock: Clock
}

export class ForeignCallers {
  readonly #options: ForeignCallersOptions
  readonly #callers = new Map<string, Caller>()

  constructor(options: ForeignCallersOptions) {
    this.#options = options
  }

  /** Records a connection whose node certificate another authority has signed. `address` is the connection's source. */
  called({ nodeId, name }: PeerIdentity, address: string): void {
    const { nodes, clock } = this.#options
    // Ignore this cluster's own nodes: a node that an authority rotation has left out is already reported as failed.
    if (nodes().has(nodeId)) return
    this.#forgetSilent()
    const known = this.#callers.get(nodeId)
    if (!known && this.#callers.size >= CALLERS_MAX) return
    const lastAt = clock.monotonic()
    const { calls = 0, firstAt = lastAt } = known ?? {}
    this.#callers.set(nodeId, { name, host: hostOf(address), calls: calls + 1, firstAt, lastAt })
  }

  problems(): Problem[] {
    const { dataDir, nodes, joinsUnattended } = this.#options
    this.#forgetSilent()
    const callers = [...this.#callers.values()].filter(
      ({ calls, firstAt, lastAt }) => calls >= CALLS_MIN && lastAt - firstAt >= CALLING_MIN_MS,
    )
    if (callers.length === 0) return []
    const names = listOf(callers.map(({ name, host }) => `${name} (${host})`).sort())
    return [
      {
        code: "other_cluster_calls",
        message: `nodes of another cluster keep calling this server: ${names}`,
        hint: `if this host was their server, ${daemonAction("stop")}, mount the disk of ${dataDir} or restore a backup, and start it again; otherwise stop their daemons, or see \`ovl status\` there`,
        // The problem is only a warning once other nodes have joined: this cluster is then the intended one, and
        // foreign nodes must not degrade its status. Unattended joins show no such intent.
        level: nodes().size > 1 && !joinsUnattended?.() ? "warning" : "error",
      },
    ]
  }

  #forgetSilent(): void {
    const now = this.#options.clock.monotonic()
    for (const [id, { lastAt }] of this.#callers) if (now - lastAt >= CALLER_SILENCE_MS) this.#callers.delete(id)
  }
}
