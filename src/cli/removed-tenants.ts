/** Implements `tenant rm`: lists the objects that are removed with the tenants, and removes the tenants. */
import { asOvlError, type OvlError } from "../base/errors.ts"
import type { Client } from "../client/client.ts"
import { tenantKeysPrefix } from "../model/store/keys.ts"
import type { TenantView } from "../model/tenants/tenant.ts"
import { checkOwnsNothing, isTokenOf, refuseDefault } from "../model/tenants/tenant-removal.ts"
import { localName } from "../model/workloads/workload-name.ts"
import type { Context } from "./context.ts"
import { announceEnd } from "./ended-objects.ts"
import { forEachName } from "./for-each-name.ts"
import { plural } from "./render/text.ts"
import { pointToUndo } from "./undo-notice.ts"

/** Removes the tenants, and resolves to the exit status. A dry run reports the names that the removal would refuse. */
export async function removeTenants(
  context: Omit<Context, "options" | "arguments">,
  names: readonly string[],
  { force, dryRun }: { force: boolean; dryRun: boolean },
): Promise<number> {
  const client = await context.client()
  const objects: string[][] = []
  const refusals: OvlError[] = []
  for (const name of dryRun || force ? names : [])
    try {
      objects.push(await preview(client, name, force))
    } catch (thrown) {
      refusals.push(asOvlError(thrown))
    }
  const isAllRefused = dryRun && objects.length === 0
  if (!isAllRefused && announceEnd(context, dryRun, objects.flat())) {
    const status = await forEachName(context, names, (name) => client.remove("tenants", name, { force }))
    return force ? pointToUndo(context, status, "ovl history --all-tenants") : status
  }
  for (const refusal of refusals) context.reportError(refusal)
  return refusals[0]?.exitStatus ?? 0
}

/**
 * Lists the objects that the tenant's removal would end. Throws the error with which the daemon would refuse the
 * removal.
 */
async function preview(client: Client, reference: string, force: boolean): Promise<string[]> {
  refuseDefault(reference, "cannot be removed")
  // Tokens are listed first: a node that is limited to tenants refuses this request, whereas the next request would
  // only report that the tenant is not found.
  const tokens = await client.list("tokens")
  const tenant = await client.get("tenants", reference)
  const { name } = tenant
  const own = client.of(name)
  const [nodes, networks, endpoints, services, rules, routes, names] = await Promise.all([
    client.list("nodes"),
    own.list("networks"),
    own.list("endpoints"),
    own.list("services"),
    own.list("rules"),
    own.list("routes"),
    own.list("names"),
  ])
  const limited = nodes.filter(({ state, tenants }) => state !== "left" && tenants?.includes(name))
  const keys = tenant.keys ? tenantKeysPrefix(name) : undefined
  if (!force) checkOwnsNothing(name, { network: networks[0]?.name, keys, node: limited[0]?.name })
  return [
    `tenant ${name} with its workloads on every node`,
    ...storedOf(tenant),
    ...limited.map((node) => `access of node ${node.name} to ${name}`),
    ...tokens.filter((token) => isTokenOf(token, name)).map(({ id }) => `token ${id}`),
    ...networks.map((network) => `network ${network.name}.${name}`),
    ...endpoints.map((endpoint) => `endpoint ${localName(endpoint)} on ${endpoint.node}`),
    ...services.map((service) => `service ${service.name} on ${service.network}.${name}`),
    ...rules.map((rule) => `rule ${rule.id} on ${rule.network}.${name}`),
    ...routes.map((route) => `route ${route.id} on ${route.network}.${name}`),
    ...names.map((each) => `name ${each.name} on ${each.network}.${name}`),
  ]
}

function storedOf({ name, keys, sessions }: TenantView): string[] {
  if (keys === undefined || sessions === undefined)
    return [`any keys and sessions of ${name} (no server has counted them)`]
  return [
    ...(keys > 0 ? [`${plural(keys, "key")} below ${tenantKeysPrefix(name)}`] : []),
    ...(sessions > 0 ? [`${plural(sessions, "session")} of ${name}`] : []),
  ]
}
