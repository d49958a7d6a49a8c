/** The daemon's side of the CNI plugin. */
import * as z from "zod"
import { type Route, route } from "../../api/route.ts"
import { KeyedQueue } from "../../base/keyed-queue.ts"
import type { ContainerHost } from "../containers/container-attachments.ts"
import { runCniCommand } from "./commands.ts"
import { callSchema } from "./config.ts"
import { CNI_PATH } from "./program.ts"

export function cniRoute(host: ContainerHost): Route {
  // A DEL, or the next ADD, waits for an ADD whose caller was killed.
  const containers = new KeyedQueue()
  return route({
    method: "POST",
    path: CNI_PATH,
    summary: "Run a command of the CNI plugin",
    requirement: "full",
    body: callSchema,
    answer: { status: 200, schema: z.unknown() },
    change: "cni",
    object: ({ body: { command, containerId } }) =>
      command === "ADD" || command === "DEL" || command === "GC" ? `${command} ${containerId}`.trim() : null,
    handle: ({ body, signal }) => containers.run(body.containerId, () => runCniCommand(host, body, signal)),
  })
}
