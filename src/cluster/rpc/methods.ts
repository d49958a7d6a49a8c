/**
 * Every call to the cluster, described once: parameters, answer, which nodes may make it, where it is decided, and
 * whether it may be repeated. The `Cluster` interface, the client (`remote-cluster.ts`), the server's handler
 * (`peer-handler.ts`) and the forwarding to the leader (`leader-cluster.ts`) are derived from this table. The rows
 * are in the folders of their transactions.
 */
import * as z from "zod"
import { JOIN_METHOD } from "../../transport/session/server-session.ts"
import { AUTHORITY_METHODS } from "../authority/methods.ts"
import { BACKUP_METHODS } from "../backups/methods.ts"
import { HISTORY_METHODS } from "../history/methods.ts"
import { LOSS_METHODS } from "../losses/methods.ts"
import { REGISTRY_METHODS } from "../registry/methods.ts"
import { REQUEST_METHODS } from "../requests/methods.ts"
import { method, clusterInfoSchema } from "./schemas.ts"
import { NETWORK_METHODS } from "../networks/methods.ts"
import { ENDPOINT_METHODS } from "../endpoints/methods.ts"
import { SERVICE_METHODS } from "../services/methods.ts"
import { RULE_METHODS } from "../rules/methods.ts"
import { ROUTE_METHODS } from "../routing/methods.ts"
import { APPLY_METHODS } from "../apply/methods.ts"
import { CONVERGENCE_METHODS } from "../nodes/convergence-methods.ts"
import { LIVENESS_METHODS } from "../nodes/liveness-methods.ts"
import { NODE_METHODS } from "../nodes/methods.ts"
import { SERVER_METHODS } from "../servers/methods.ts"
import { TENANT_METHODS } from "../tenants/methods.ts"
import { TOKEN_METHODS } from "../nodes/token-methods.ts"
import { WIREGUARD_METHODS } from "../wireguard/methods.ts"
import { NAME_METHODS } from "../dns/methods.ts"

/**
 * The table of all calls. Every write answers with the revision of its commit: wait for a node's cluster state to reach
 * that revision before reading there.
 */
export const METHODS = {
  info: method({
    requires: "tenant",
    params: z.null(),
    answer: clusterInfoSchema,
    decidedBy: "any",
    repeatable: true,
  }),
  ...NETWORK_METHODS,
  ...ENDPOINT_METHODS,
  ...SERVICE_METHODS,
  ...RULE_METHODS,
  ...ROUTE_METHODS,
  ...NAME_METHODS,
  ...APPLY_METHODS,
  ...HISTORY_METHODS,
  ...CONVERGENCE_METHODS,
  ...LIVENESS_METHODS,
  ...NODE_METHODS,
  ...SERVER_METHODS,
  ...TENANT_METHODS,
  ...TOKEN_METHODS,
  ...REQUEST_METHODS,
  ...REGISTRY_METHODS,
  ...AUTHORITY_METHODS,
  ...BACKUP_METHODS,
  ...LOSS_METHODS,
  ...WIREGUARD_METHODS,
}

export type MethodName = keyof typeof METHODS
export type Params<N extends MethodName> = z.output<(typeof METHODS)[N]["params"]>
export type Answer<N extends MethodName> = z.output<(typeof METHODS)[N]["answer"]>

const PREFIX = "cluster/"
/** The name of the subscription to the stream of changes. */
export const FOLLOW_METHOD = `${PREFIX}follow`

/** The name of a method on the wire. */
export function wireName(name: MethodName): string {
  return name === "join" ? JOIN_METHOD : `${PREFIX}${name}`
}

const BY_WIRE_NAME = new Map((Object.keys(METHODS) as MethodName[]).map((name) => [wireName(name), name]))

/** Returns the method for a name as it is sent between nodes, or undefined if `METHODS` has no such method. */
export function methodNamed(name: string): MethodName | undefined {
  return BY_WIRE_NAME.get(name)
}
