/**
 * The messages between `ovl node add` and the installer, which is the copied executable on a host. Each is one line of
 * JSON. With `--binary` the two sides may be different releases, so a later release only adds optional fields.
 */
import * as z from "zod"
import { doctorCheckSchema } from "../../model/diagnostics/doctor.ts"
import { probeViewSchema } from "../../model/diagnostics/probe.ts"
import { type Role, statusViewSchema } from "../../model/nodes/node.ts"

/** The internal command that runs the installer. */
export const INSTALLER_COMMAND = "__installer"

/** Every line for `ovl node add` begins with this mark, which tells it from the output of a login profile. */
export const MARK = "ovl-node-add: "

const inspectionSchema = z.object({
  /** The name that the host has as a node, or would get. */
  name: z.string(),
  /** The node in the host's data directory, or null. */
  nodeId: z.string().nullable(),
  /** The cluster of that node. If the data directory is empty, the cluster that the service has had there, or null. */
  clusterId: z.string().nullable(),
  /** The version of the installed program, or null if there is none. */
  version: z.string().nullable(),
  isPackaged: z.boolean(),
  /** Whether `ovl install` has set up the service. */
  hasService: z.boolean(),
  isRunning: z.boolean(),
})
export type Inspection = z.infer<typeof inspectionSchema>

const joinRouteSchema = z.object({
  /** The `ADDR:PORT` of the servers that accept a connection from the host. */
  servers: z.array(z.string()),
  /** The host's address towards the servers, if the daemon would choose another. */
  advertise: z.string().nullable(),
})
export type JoinRoute = z.infer<typeof joinRouteSchema>

const reportSchema = z.object({
  status: statusViewSchema,
  probes: z.array(probeViewSchema),
  /** What `ovl install` has left undone during this connection. */
  remarks: z.array(z.string()).optional(),
})
export type NodeReport = z.infer<typeof reportSchema>

export interface Requests {
  inspect: null
  doctor: null
  /** `advertised` has each server's own `ADDR:PORT`, and `others` has their public and further addresses. */
  findServers: { advertised: string[]; others: string[] }
  /** `store` is the URL of etcd for a new server, or null. `preferTunnel` overrides the host's own setting. */
  join: JoinRoute & { token: string; role: Role; store: string | null; preferTunnel?: boolean | undefined }
  /** Checks an upgrade, and changes nothing. The installer of 0.6.0 lacks this method. */
  tryUpgrade: Requests["upgrade"]
  upgrade: { preferTunnel?: boolean | undefined }
  start: null
  report: null
}
export type Method = keyof Requests

export const ANSWERS = {
  inspect: inspectionSchema,
  doctor: z.array(doctorCheckSchema),
  findServers: joinRouteSchema,
  join: z.null(),
  tryUpgrade: z.array(z.object({ message: z.string(), hint: z.string() })),
  upgrade: z.null(),
  start: z.null(),
  report: reportSchema,
} satisfies Record<Method, z.ZodType>
export type Answer<M extends Method> = z.infer<(typeof ANSWERS)[M]>

export const failureSchema = z.object({
  /** The HTTP status that stands for the error's kind. */
  status: z.int().default(500),
  error: z.object({ code: z.string(), message: z.string(), hint: z.string() }),
})

/** The installer on one host. */
export interface Installer {
  /** The version of the executable that the installer would install. */
  readonly version: string
  call<M extends Method>(method: M, params: Requests[M]): Promise<Answer<M>>
}
