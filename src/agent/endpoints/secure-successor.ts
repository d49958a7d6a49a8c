/**
 * The rule for everything that finds its network again by name: a plain network never takes the place of a secure one
 * without an explicit command.
 */
import { OvlError } from "../../base/errors.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { NetworkRecord } from "../../model/network.ts"
import type { Problem } from "../../model/node.ts"

/** The plain network that has the name of a formerly secure one. */
export function plainSuccessor(catalog: Catalog, name: string): NetworkRecord | undefined {
  const network = catalog.findNetwork(name)
  return network?.secure === false ? network : undefined
}

/** `what`: such as `workload web`. `accept`: the commands that connect it nevertheless. */
export function networkNotSecure(what: string, network: string, accept: string): OvlError {
  const message = `${what} stays disconnected from network ${network}, which is no longer secure`
  const hint = `accept unencrypted traffic with \`${accept}\`, or remove ${network} and create it with --secure`
  return new OvlError("network_not_secure", message, { hint })
}

export function problemOf({ code, message, hint }: OvlError): Problem {
  return { code, message, hint, level: "warning" }
}
