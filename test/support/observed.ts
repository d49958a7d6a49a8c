/** Waits for what a node reports about its egress and published ports. */
import { IDLE_PROBE_MS } from "../../src/agent/forwarding/forwarded-path.ts"
import type { StatusView } from "../../src/model/nodes/node.ts"
import type { ObservationView } from "../../src/model/nodes/observation.ts"
import type { TestNode } from "./cluster.ts"
import { backOff } from "./wait.ts"
import type { Problem } from "../../src/model/problem.ts"

const WAIT_MS = 60_000
/** Each look starts a process, and the states change within seconds. */
const LOOK_PAUSE_MS = 700

/** Returns the status of a node, whatever its health is. */
export function statusOf(node: TestNode): StatusView {
  return JSON.parse(node.try("status --json").stdout)
}

/** Returns the first result of `find` that is not undefined or false. The error has the node's last status. */
export async function untilStatus<T>(
  node: TestNode,
  find: (status: StatusView) => T | undefined | false,
  waitMs = WAIT_MS,
): Promise<T> {
  const end = performance.now() + waitMs
  for (;;) {
    const status = statusOf(node)
    const found = find(status)
    if (found !== undefined && found !== false) return found
    const { problems, observations } = status
    if (performance.now() > end) throw new Error(`${node.name} reports ${JSON.stringify({ problems, observations })}`)
    await backOff(LOOK_PAUSE_MS)
  }
}

/** Returns the problems besides the warning that every cluster with one server has. */
export function faultsOf({ problems }: StatusView): Problem[] {
  return problems.filter(({ code }) => code !== "single_server")
}

export function untilProblem(node: TestNode, code: string): Promise<Problem> {
  return untilStatus(node, ({ problems }) => problems.find((problem) => problem.code === code))
}

/** Waits until the detail of a subject's observation matches, which may take until the probe of an idle path. */
export function untilObserved(node: TestNode, subject: string, detail: RegExp): Promise<ObservationView> {
  const find = ({ observations }: StatusView) =>
    observations?.find((each) => each.subject === subject && detail.test(each.detail))
  return untilStatus(node, find, IDLE_PROBE_MS + WAIT_MS)
}
