/** Reports the warnings of a network's creation as events, because Docker and Podman show no warning of a plugin. */
import type { Events } from "../../agent/node-api.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import type { Problem } from "../../model/problem.ts"

export function emitSubnetWarnings(events: Events, { name, tenant }: NetworkRecord, problems: Problem[] = []): void {
  for (const { message } of problems) events.emit("subnet_in_use", message, { network: name }, tenant)
}
