import { OvlError, SubjectError } from "../../base/errors.ts"
import { NETWORKS_MAX } from "../limits.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import type { NetworkRecord } from "../../model/network.ts"
import * as keys from "../../model/keys.ts"
import { qualifiedName } from "../../model/tenant.ts"
import { nodeName } from "../nodes/nodes.ts"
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

/** Names a network only of `tenant`. */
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

/** `more`: there are further endpoints than those given. */
export function networkInUse(
  store: Records,
  network: NetworkRecord,
  endpoints: EndpointRecord[],
  more: boolean,
): OvlError {
  const named = endpoints.slice(0, NAMED_MAX).map(({ name, nodeId }) => `${name} on ${nodeName(store, nodeId)}`)
  const others = endpoints.length > NAMED_MAX || more ? ", ..." : ""
  return new OvlError("network_in_use", `network ${network.name}: has endpoints: ${named.join(", ")}${others}`, {
    hint: "stop or detach them first, or remove the network with --force",
  })
}

export function networkReserved(network: NetworkRecord, container: string): OvlError {
  return new OvlError("network_in_use", `network ${network.name}: ${container} needs it`, {
    hint: `remove that container, or run: ovl network rm ${network.name}`,
  })
}

export function networkHasService(network: NetworkRecord, service: string): OvlError {
  return new OvlError("network_in_use", `network ${network.name}: has the service ${service}`, {
    hint: `remove its services first (ovl service ls --network ${network.name}), or the network with --force`,
  })
}

export function networkHasRoutes({ name }: NetworkRecord): OvlError {
  return new OvlError("network_in_use", `network ${name}: has routes`, {
    hint: `ovl network rm ${name} removes it with its routes`,
  })
}

export function networkHasRules({ name }: NetworkRecord): OvlError {
  return new OvlError("network_in_use", `network ${name}: is closed or has rules`, {
    hint: `ovl network rm ${name} removes it with its rules`,
  })
}
