/** Compares what the clients of a step have met with what the nodes have reported meanwhile, in both directions. */
import type { ObservationView } from "../../../src/model/nodes/observation.ts"
import { observedText } from "../../../src/model/nodes/observation-text.ts"
import type { Problem } from "../checks/check.ts"

/** When a client has failed for this long, some node must not be `ok`. */
export const REPORT_WITHIN_MS = 25_000
/** The functions that depend on the node alone, so that only a change to its host can break them. */
const OWN_FUNCTIONS = ["names", "egress", "port"]

/** The answers of all nodes at one time. A node that does not answer is left out of `failing`, and is not `ok`. */
export interface Sample {
  atMs: number
  areAllOk: boolean
  failing: (ObservationView & { node: string })[]
}

export interface Requests {
  /** The client, for a message. */
  text: string
  failedAtMs: number[]
  answeredAtMs: number[]
}

/** Returns a problem for each client that had failed for too long while all nodes were `ok`. */
export function unreportedFailures(clients: readonly Requests[], samples: readonly Sample[]): Problem[] {
  const healthyTimes = samples.filter(({ areAllOk }) => areAllOk).map(({ atMs }) => atMs)
  return clients.flatMap((client) => {
    const longestMs = Math.max(0, ...healthyTimes.map((atMs) => failingMsAt(client, atMs)))
    if (longestMs <= REPORT_WITHIN_MS) return []
    return [{ kind: "unreported failure", text: `${client.text}: all nodes were ok after ${longestMs} ms of failures` }]
  })
}

/** Returns how long the client had only failed at this time; 0 unless its next request has failed too. */
function failingMsAt({ failedAtMs, answeredAtMs }: Requests, atMs: number): number {
  const firstFrom = (times: number[], fromMs: number) => Math.min(...times.filter((time) => time >= fromMs))
  if (firstFrom(answeredAtMs, atMs) <= firstFrom(failedAtMs, atMs)) return 0
  const lastAnswerMs = Math.max(...answeredAtMs.filter((time) => time < atMs))
  return Math.max(0, atMs - firstFrom(failedAtMs, lastAnswerMs))
}

/**
 * Returns a problem for each own function that a node has called failing. Call it if the step has harmed no host.
 * `unansweredPorts` are the host ports that a node rightly calls failing, because no member can answer them.
 */
export function falseAlarms(samples: readonly Sample[], unansweredPorts: readonly number[]): Problem[] {
  const isUnanswered = ({ function: name, subject }: ObservationView) =>
    name === "port" && unansweredPorts.some((port) => subject?.includes(`:${port}/`))
  const alarms = samples
    .flatMap(({ failing }) => failing)
    .filter((each) => OWN_FUNCTIONS.includes(each.function) && !isUnanswered(each))
  const texts = new Set(alarms.map((alarm) => `${alarm.node} calls ${observedText(alarm)} failing: ${alarm.detail}`))
  return [...texts].map((text) => ({ kind: "false alarm", text }))
}
