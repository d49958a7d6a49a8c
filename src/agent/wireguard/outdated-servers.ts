/** Warnings about WireGuard clients whose files have another key or address than their node. */
import { listOf } from "../../base/name-list.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { formatEndpoint } from "../../model/tunnel/wireguard.ts"
import { hasFormerAddress, type ServerConfig } from "../../model/wireguard/server-config.ts"
import { keyPairOf } from "../../transport/wireguard-keys.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** Returns the warnings of `ovl status` about one network's clients on this node. */
export function outdatedServers(
  clients: readonly EndpointRecord[],
  { config, node, network }: { config: ServerConfig; node: NodeRecord; network: string },
): Problem[] {
  const { publicKey } = keyPairOf(config.privateKey)
  const withOtherKey = clients.filter(({ owner }) => owner!.server!.publicKey !== publicKey)
  const moved = clients.filter(({ owner }) => hasFormerAddress(owner!.server!, config, node))
  return [
    ...withOtherKey.map(({ name }) => keyLost(name, network)),
    ...endpointDiffers(moved, "an address that is no longer this node's", network),
  ]
}

/** Returns a warning that names the clients whose files have another `Endpoint` than the file of `printed`. */
export function otherEndpoints(
  printed: EndpointRecord,
  clients: readonly EndpointRecord[],
  network: string,
): Problem[] {
  const others = clients.filter((each) => endpointLine(each) !== endpointLine(printed))
  return endpointDiffers(others, `another Endpoint than ${endpointLine(printed)}`, network)
}

function endpointLine({ owner }: EndpointRecord): string {
  return formatEndpoint(owner!.server!.publicAddress, owner!.server!.publicPort)
}

function endpointDiffers(clients: readonly EndpointRecord[], what: string, network: string): Problem[] {
  if (clients.length === 0) return []
  const names = clients.map((each) => `${each.name} (${endpointLine(each)})`).sort()
  const message = `the files of these WireGuard clients have ${what}: ${listOf(names)}`
  const hint = `if a client cannot connect, copy Endpoint from \`ovl attach --network ${network} --wireguard NAME\``
  return [newProblem("wireguard_endpoint_differs", { message, hint })]
}

function keyLost(name: string, network: string): Problem {
  return newProblem("wireguard_key_lost", {
    message: `the file of WireGuard client ${name} has a key that this node has lost`,
    hint: `ovl attach --network ${network} --wireguard ${name}`,
  })
}
