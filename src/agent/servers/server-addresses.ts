/**
 * Addresses of the cluster's servers. They come from the nodes' records and are saved in `node.json`, so that a client
 * finds its cluster again as long as one server has kept its address.
 */
import type { Catalog } from "../../model/catalog.ts"
import { formatAddress, parseAddress } from "../../transport/address.ts"

/** `ADDR:PORT` of every member server, sorted. */
export function serverAddresses(catalog: Pick<Catalog, "nodes">): string[] {
  const servers = [...catalog.nodes.values()].filter((node) => node.role === "server" && node.state === "member")
  return servers.flatMap((node) => (node.peerAddress === null ? [] : [node.peerAddress])).sort()
}

/** The same at the public addresses that servers have. */
function publicAddresses(catalog: Pick<Catalog, "nodes">): string[] {
  return [...catalog.nodes.values()].flatMap(({ state, peerAddress, publicAddress: host }) =>
    state === "member" && peerAddress && host ? [formatAddress({ ...parseAddress(peerAddress), host })] : [],
  )
}

/** The list that replaces `known`, or null if nothing has changed. An empty catalog changes nothing. */
export function newServerAddresses(
  catalog: Pick<Catalog, "nodes">,
  known: readonly string[],
  isBehindNat = false,
): string[] | null {
  const current = [...serverAddresses(catalog), ...(isBehindNat ? publicAddresses(catalog) : [])].sort()
  return current.length === 0 || current.join() === [...known].sort().join() ? null : current
}
