/** For tests: the workloads `app` and `job` on the network red, and an egress filter in memory. */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { OvlError } from "../../base/errors.ts"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { systemRandom } from "../../linux/runtime/system-clock.ts"
import { type Change, ClusterState } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { LEARNT_LIFETIME_MS, type LearntAddress } from "../../model/kernel/edge.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { isOutside, outsideOf } from "../../model/rules/outside.ts"
import { type EdgeWorkload, EdgeWorkloads } from "../../overlay/edge-workloads.ts"
import { endpointRecord, NODE_1, networkRecord, RED } from "../../overlay/fixture.ts"
import type { Edge } from "../dataplane/edge/edge.ts"
import { StateFiles } from "../host/state-file.ts"
import type { NameServersOptions } from "./name-servers.ts"
import { assert } from "../../base/assert.ts"

export const OPEN_EGRESS: NameServersOptions["egressLookups"] = {
  isClosed: () => false,
  whenDecided: () => null,
  judge: ({ query }) => ({ forward: query }),
  admit: (_, response) => response,
}

export const NO_ZONES: NameServersOptions["zones"] = { forward: () => assert(false, "the test has no zone") }

function withEgress(host: number, workload: string): EndpointRecord {
  const egress = { ifname: "egress0", ip: `172.31.0.${host}/16`, gateway: "172.31.0.1" }
  return endpointRecord(host, RED, NODE_1, `10.65.10.${host}/24`, { workload, egress, created: "1970-01-01T00:00:00Z" })
}

export const APP = withEgress(2, "app")
export const JOB = withEgress(3, "job")

export class EgressWorld implements Disposable {
  readonly #clock = new ManualClock()
  readonly context = {
    nodeId: NODE_1,
    clusterState: new ClusterState(),
    clock: this.#clock,
    random: systemRandom,
    log: silentLog,
    stateFiles: new StateFiles(mkdtempSync(join(tmpdir(), "ovl-edge-")), this.#clock, silentLog),
    edge: this,
  }
  /** The time of each learnt address's last renewal, by `WORKLOAD SELECTOR ADDRESS`. */
  readonly learnt = new Map<string, number>()
  readonly onLink: string[] = []
  isFull = false
  answered: Edge["answered"] = () => []
  readonly #workloads = new EdgeWorkloads(this.context.clusterState, NODE_1, () => null)
  readonly #listeners: Parameters<Edge["onChange"]>[0][] = []

  /** Creates the network red with its workloads, and a rule from `any` to each of `targets`. */
  populate(settings: Partial<NetworkRecord>, targets: readonly string[] = [], ports: string[] = []): void {
    const rules = targets.map((to) => ({ id: to, networkId: RED, from: "any", to, ports, created: "" }))
    this.change(
      { type: "network", id: RED, value: networkRecord(RED, 256, { name: "red", ...settings }) },
      ...rules.map((value): Change => ({ type: "rule", id: value.id, value })),
      ...[APP, JOB].map((value): Change => ({ type: "endpoint", id: value.id, value })),
    )
  }

  change(...changes: Change[]): void {
    const { clusterState } = this.context
    clusterState.apply({ revision: clusterState.revision + 1, snapshot: false, changes })
    for (const { before, after } of this.#workloads.updateAll())
      for (const listener of this.#listeners) listener(before, after)
  }

  workloadOf(endpointId: string): EdgeWorkload | undefined {
    return this.#workloads.byEndpoint.get(endpointId)
  }

  workloads(): Iterable<EdgeWorkload> {
    return this.#workloads.byId.values()
  }

  onChange(listener: Parameters<Edge["onChange"]>[0]): void {
    this.#listeners.push(listener)
  }

  isOutside(_: EdgeWorkload, address: string): boolean {
    return isOutside(outsideOf(this.context.clusterState, RED), address)
  }

  learn(workload: EdgeWorkload, addresses: readonly LearntAddress[]): void {
    if (this.isFull) throw new OvlError("rules_refused", "the set is full")
    for (const each of addresses) this.learnt.set(keyOf(workload, each), this.#clock.now())
  }

  forget(workload: EdgeWorkload, addresses: readonly LearntAddress[]): void {
    for (const each of addresses) this.learnt.delete(keyOf(workload, each))
  }

  leftMs(workload: EdgeWorkload, address: LearntAddress): number {
    const renewedAt = this.learnt.get(keyOf(workload, address)) ?? Number.NEGATIVE_INFINITY
    return Math.max(0, renewedAt + LEARNT_LIFETIME_MS - this.#clock.now())
  }

  [Symbol.dispose](): void {
    rmSync(this.context.stateFiles.dataDir, { recursive: true })
  }
}

function keyOf({ endpoints }: EdgeWorkload, { selector, address }: LearntAddress): string {
  return `${endpoints[0]!.workload} ${selector} ${address}`
}
