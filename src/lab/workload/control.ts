/**
 * Acts on a lab's workload through the daemon of its node. Errors: workload_not_found, lab_ambiguous, lab_host_off,
 * lab_node_down, and the errors of the API.
 */
import { OvlError } from "../../base/errors.ts"
import type { Client } from "../../client/client.ts"
import { SIGKILL, SIGTERM } from "../../linux/process/process.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import { parseSignal } from "../../model/workloads/signals.ts"
import { waitForReady } from "../cluster/readiness.ts"
import { clientOf, requireAwakeDaemon } from "../host/daemon.ts"
import { listHosts } from "../host/namespaces.ts"
import { poweredOffHosts } from "../host/power-state.ts"
import type { LabPaths } from "../paths.ts"
import { protectCommand } from "../run/run-record.ts"
import { withoutFinalWaits } from "../start-order.ts"
import { ownName } from "../tenants.ts"
import { findWorkload } from "./find.ts"
import { readKeptLog } from "./kept-logs.ts"
import type { Problem } from "../../model/problem.ts"

/** Matches a hint's command for a node that has a counterpart in `ovl lab`. */
const NODE_COMMAND = /`ovl\s(?:--tenant \S+ )?(start|unpause|logs) [^`]*`/g

export class WorkloadControl {
  readonly #paths: LabPaths
  readonly #starts = new Map<string, Promise<Problem[]>>()

  constructor(paths: LabPaths) {
    this.#paths = paths
  }

  get namesInFile(): string[] {
    return this.#paths.loadTopology()?.workloads.map(({ name }) => name) ?? []
  }

  kill(name: string, signal: string): Promise<void> {
    if ([SIGKILL, SIGTERM].includes(parseSignal(signal))) protectCommand(this.#paths, `kill ${name}`, [{ name }])
    return this.#call(name, (client, own) => client.killWorkload(own, { signal }))
  }

  pause(name: string): Promise<void> {
    protectCommand(this.#paths, `pause ${name}`, [{ name }])
    return this.#call(name, (client, own) => client.pauseWorkload(own))
  }

  unpause(name: string): Promise<void> {
    return this.#call(name, (client, own) => client.unpauseWorkload(own))
  }

  /**
   * Starts a workload once, after the workloads of its `after` that are in `together`. With `waits`, a start ends when
   * the workload is ready. Resolves to warnings. Errors: lab_workload_not_ready.
   */
  start(name: string, together: readonly string[], waits: boolean): Promise<Problem[]> {
    return this.#starts.getOrInsertComputed(name, async () => {
      const named = this.#paths.loadTopology()?.workloads.filter((each) => together.includes(each.name)) ?? []
      const workload = (waits ? named : withoutFinalWaits(named)).find((each) => each.name === name)
      const earlier = together.filter((other) => workload?.after?.includes(other))
      await Promise.all(earlier.map((other) => this.start(other, together, waits)))
      const { problems = [] } = await this.#call(name, (client, own) => client.startWorkload(own))
      const why = workload ? await waitForReady(this.#paths, workload) : null
      if (why === null) return problems
      throw new OvlError("lab_workload_not_ready", `workload ${name}: ${why}`, {
        hasLines: true,
        hint: `\`ovl lab logs --name ${this.#paths.lab} ${name}\` has all output; --no-wait does not wait for \`ready\``,
      })
    })
  }

  /** Opens the workload's log. While its host is powered off, the log ends with the power cut. */
  async logs(name: string, options: { follow: boolean; tail?: number }): Promise<AsyncIterable<Uint8Array>> {
    const { host } = await this.#find(name)
    if (poweredOffHosts(this.#paths).includes(host)) return readKeptLog(this.#paths, name, options.tail)
    return this.#call(name, async (client, own) => client.logs(own, options))
  }

  async #call<T>(name: string, request: (client: Client, ownName: string) => Promise<T>): Promise<T> {
    const workload = await this.#find(name)
    requireAwakeDaemon(this.#paths, workload.host)
    const client = clientOf(this.#paths, workload.host).of(tenantOf(workload))
    try {
      return await request(client, ownName(workload))
    } catch (error) {
      if (!(error instanceof OvlError)) throw error
      const inLab = (verb: string) => ["ovl lab", verb, "--name", this.#paths.lab, name].join(" ")
      const hint = error.hint
        .replace("`ovl ps`", "`ovl lab ls --json`")
        .replace(NODE_COMMAND, (_, verb) => `\`${inLab(verb)}\``)
      throw error.reworded({ hint })
    }
  }

  async #find(name: string) {
    const workload = await findWorkload(this.#paths, name)
    if (workload) return workload
    const isHost = [...listHosts(this.#paths), ...poweredOffHosts(this.#paths)].includes(name)
    throw new OvlError("workload_not_found", `lab ${this.#paths.lab} has no workload ${name}`, {
      hint: isHost
        ? `${name} is a host, which \`ovl lab power off\` and \`ovl lab power on\` take`
        : `its workloads: ${this.namesInFile.join(", ") || "none"}`,
    })
  }
}
