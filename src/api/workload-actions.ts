/** Carries out an action on a workload of this node, for a caller of its own API or of another node's. */
import type { Component } from "../agent/components.ts"
import type { NodeApi } from "../agent/node-api.ts"
import type { NodeRequests } from "../agent/requests/node-requests.ts"
import { type Perform, ServedTasks } from "../agent/workload/served-tasks.ts"
import type { Clock } from "../base/clock.ts"
import { dataDisk } from "../linux/files/disk-thread.ts"
import { DEFAULT_TENANT } from "../model/tenants/tenant.ts"
import type { TaskResult, WorkloadTask } from "../model/workloads/workload-task.ts"
import { type Audit, outcomeOf } from "./audit.ts"
import { logStream } from "./log-stream.ts"

/**
 * Performs the action. Resolves when a change is done, or for `logs` with the stream of output, which `signal` ends.
 */
export async function performHere(
  { workloads, publishedPorts }: Pick<NodeApi, "workloads" | "publishedPorts">,
  { action, name, tenant }: WorkloadTask,
  signal: AbortSignal,
): Promise<TaskResult> {
  const workload = { name, tenant }
  switch (action.verb) {
    case "logs": {
      const { path, isGrowing } = workloads.log(workload)
      return logStream(path, { tail: action.tail, more: () => action.follow && isGrowing(), signal })
    }
    case "stop":
      return publishedPorts.closingPorts(() => workloads.stop(workload, graceOf(action)))
    case "start":
      return workloads.startAgain(workload)
    case "restart":
      return workloads.restart(workload, graceOf(action))
    case "kill":
      await publishedPorts.closingPorts(() => workloads.kill(workload, action.signal))
      return []
    case "pause":
      await workloads.pause(workload)
      return []
    case "unpause":
      await workloads.unpause(workload)
      return []
    case "rm":
      await publishedPorts.closingPorts(() => workloads.remove(workload, { force: action.force }))
      return []
  }
}

function graceOf({ graceMs, usesStopTimeout }: { graceMs: number; usesStopTimeout?: boolean }): { graceMs?: number } {
  return usesStopTimeout ? {} : { graceMs }
}

/**
 * Answers other nodes' requests about this node's workloads. The audit record of a change names the caller, and the
 * node that the request came through.
 */
export function serveOtherNodes(
  nodeApi: Pick<NodeApi, "node" | "workloads" | "publishedPorts">,
  { requests, audit, clock }: { requests: Pick<NodeRequests, "handle">; audit: Audit; clock: Clock },
): Component {
  const { clusterState } = nodeApi.node
  const perform: Perform = async (task, { requester, signal }) => {
    const work = performHere(nodeApi, task, signal)
    if (task.action.verb === "logs") return work
    const caller = { ...task.caller, from: clusterState.nameOf("nodes", requester), tenant: task.tenant }
    const change = { what: task.action.verb, object: task.name }
    const result = await work.catch((error) => {
      const { outcome, limitClass } = outcomeOf(error, task.tenant !== DEFAULT_TENANT)
      audit.write({ ...caller, share: task.tenant }, change, outcome, limitClass)
      throw error
    })
    audit.write(caller, change, { revision: clusterState.revision }, null)
    await dataDisk.commit()
    return result
  }
  const tasks = new ServedTasks(perform, clock)
  requests.handle("workloads", async ({ tenant }) => nodeApi.workloads.list(tenant))
  requests.handle("workloadTask", (request, { requester }) => tasks.answer(request, requester))
  return tasks
}
