import { OvlError, SubjectError } from "../../base/errors.ts"
import { NETWORKS_MAX } from "../limits.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import * as keys from "../../model/store/keys.ts"
import { qualifiedName } from "../../model/tenants/tenant.ts"
import { isRouterEndpoint } from "../../model/endpoints/endpoint-kind.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { recordByIndex } from "../records.ts"
import type { Records } from "../draft.ts"

export function networkNameTaken(name: string): OvlError {
  return new SubjectError("network_name_taken", `network ${name}`, "the name is taken", {
    hint: "names are unique without regard to case; choose another, or see ovl network ls",
  })
}

export function networksExhausted(): OvlError {
  return new OvlError("networks_exhausted", `the cluster has ${NETWORKS_MAX} networks, which is the limit`, {
    hint: "remove unused networks: ovl network prune",
  })
}

export function qualifiedNameTaken(network: Pick<NetworkRecord, "name" | "tenant">): OvlError {
  const why = `container runtimes know another network as ${qualifiedName(network)}`
  return new SubjectError("network_name_taken", `network ${network.name}`, why, {
    hint: "they name a tenant's network <network>.<tenant>; choose another name",
  })
}

/** Builds the error for a VNI in use. The message names the VNI's network only if that network belongs to `tenant`. */
export function vniTaken(store: Records, vni: number, tenant: string): OvlError {
  const owner = recordByIndex(store, "networks", keys.vniKey(vni))
  const user = !owner ? "the ports of services" : owner.tenant === tenant ? `network ${owner.name}` : "another network"
  return new OvlError("vni_taken", `VNI ${vni}: in use by ${user}`, {
    hint: "leave --vni out to get the next free one",
  })
}

export function vnisExhausted(): OvlError {
  return new OvlError("vnis_exhausted", "no free VNI", { hint: "remove unused networks: ovl network prune" })
}

/** Maximum number of endpoints named in the message. */
const NAMED_MAX = 3

interface NetworkUsers {
  endpoints: readonly EndpointRecord[]
  /** True if the network has more endpoints than `endpoints` lists. */
  more?: boolean
  services: readonly ServiceRecord[]
}

/**
 * Refuses to remove a network that has endpoints or services, for a removal without `force`. Errors: network_in_use
 * (conflict).
 */
export function refuseIfUsed(
  { name }: NetworkRecord,
  { endpoints, more, services }: NetworkUsers,
  nameOfNode: (nodeId: string) => string,
): void {
  const byForce = `--force removes it with its endpoints, services, names, rules and routes: \`ovl network rm ${name} --force --dry-run\` lists all`
  // The endpoint of a route's router namespace does not count, because it is removed with the route.
  const users = endpoints.filter((each) => !isRouterEndpoint(each))
  if (users.length > 0) {
    const named = users.slice(0, NAMED_MAX).map((each) => `${each.name} on ${nameOfNode(each.nodeId)}`)
    const others = users.length > NAMED_MAX || more ? ", ..." : ""
    throw new OvlError("network_in_use", `network ${name}: has endpoints: ${named.join(", ")}${others}`, {
      hint: `first stop or disconnect these containers and workloads; ${byForce}`,
    })
  }
  // A service that is defined by labels does not count, because it ends with its members anyway.
  const service = services.find(({ fromLabels }) => !fromLabels)
  if (service)
    throw new OvlError("network_in_use", `network ${name}: has the service ${service.name}`, {
      hint: `remove its services first; ${byForce}`,
    })
}

export function networkWasMadeSecure(network: NetworkRecord): OvlError {
  return keptByPrune(network, "was made secure, and would be created again unencrypted")
}

export function keptByPrune({ name }: NetworkRecord, why: string): OvlError {
  return new OvlError("network_in_use", `network ${name}: ${why}`, {
    hint: `\`ovl network rm ${name}\` removes it with its rules, routes, names and reserved addresses; --dry-run lists them`,
  })
}
