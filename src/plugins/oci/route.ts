/** Attaches containers of runc and crun to the networks that their annotations name. */
import * as z from "zod"
import { type ApiRoute, route } from "../../api/route.ts"
import { OvlError } from "../../base/errors.ts"
import { parseWorkloadPorts } from "../../model/ports/sources.ts"
import {
  attachContainer,
  type ContainerHost,
  detachEndpoint,
  endpointsOfContainer,
} from "../containers/container-attachments.ts"
import { OCI_PATH } from "./program.ts"

const PROGRAM = "oci"

/** A container's state, as the OCI runtime specification defines it. */
const stateSchema = z.object({
  id: z.string().min(1),
  status: z.string(),
  pid: z.int().min(0).nullish(),
  annotations: z.record(z.string(), z.string()).nullish(),
})
type State = z.infer<typeof stateSchema>

export function ociRoute(host: ContainerHost): ApiRoute {
  return route({
    method: "POST",
    path: OCI_PATH,
    summary: "Run a hook of an OCI runtime",
    requirement: "full",
    body: stateSchema,
    answer: { status: 200, schema: z.unknown() },
    change: "oci",
    object: ({ body: { status, id } }) => `${status} ${id}`,
    async handle({ body, signal }) {
      await detachAll(host, body)
      if (body.status !== "stopped") await attachAll(host, body, signal)
      return null
    },
  })
}

/** Removes all endpoints of the container. It runs at `poststop`, and before a container id is used again. */
async function detachAll(host: ContainerHost, { id }: State): Promise<void> {
  for (const endpoint of endpointsOfContainer(host, { program: PROGRAM, id })) await detachEndpoint(host, endpoint)
}

/**
 * Attaches the container to all networks of its annotation, or to none. Errors: container_option_unsupported, and the
 * errors of `attachContainer`.
 */
async function attachAll(host: ContainerHost, state: State, signal: AbortSignal): Promise<void> {
  const { id, pid, annotations } = state
  const listed = (name: string) =>
    (annotations?.[`ovl.${name}`] ?? "")
      .split(",")
      .map((each) => each.trim())
      .filter((each) => each !== "")
  const networks = listed("network")
  if (networks.length === 0 || !pid)
    throw new OvlError("container_option_unsupported", `container ${id}: no annotation ovl.network`, {
      hint: 'add "annotations": { "ovl.network": "NETWORK" } to config.json, or remove the hook',
    })
  const publishFrom = annotations?.["ovl.publish-from"] === undefined ? undefined : listed("publish-from")
  const ports = parseWorkloadPorts({ publish: listed("publish"), publishFrom })
  try {
    for (const [at, network] of networks.entries())
      await attachContainer(
        host,
        {
          owner: { program: PROGRAM, id, ifname: `eth${at}` },
          network,
          netns: `/proc/${pid}/ns/net`,
          names: [...listed("name"), id],
          aliases: listed("alias"),
          ip: at === 0 ? annotations?.["ovl.ip"] : undefined,
          ports,
          redirectsDns: annotations?.["ovl.redirect-dns"] !== "false",
        },
        signal,
      )
  } catch (error) {
    await detachAll(host, state)
    throw error
  }
}
