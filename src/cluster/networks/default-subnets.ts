/** Which subnets of the default pool networks have. It reads the catalog, as decoding all records would take seconds. */
import type { Cidr } from "../../model/addresses/ipv4.ts"
import { defaultSubnetsOverlapping, collectIpv4Subnets } from "../../model/addresses/network-subnets.ts"
import type { Catalog } from "../../model/catalog.ts"
import { idOf } from "../../model/keys.ts"
import type { NetworkRecord } from "../../model/network.ts"
import { recordsPrefix } from "../../model/resources.ts"
import { Draft, type Records } from "../draft.ts"
import { decode } from "../records.ts"

/** As `defaultSubnetsOverlapping`, for the networks of one tenant and for those of the others. */
interface Overlaps {
  own: Uint8Array
  ofOthers: Uint8Array
}

const PREFIX = recordsPrefix("networks")
/** The last result without a draft's networks, which the networks of one file share. */
const latest = new WeakMap<Catalog, { key: string; overlaps: Overlaps }>()

/** `catalog` has all records, as the store has them before a draft. */
export function overlapsOfNetworks(store: Records, catalog: Catalog, tenant: string): Overlaps {
  const staged = store instanceof Draft ? store.stagedBelow(PREFIX) : []
  const replaced = new Set(staged.map(([key]) => idOf(key, PREFIX)).filter((id) => catalog.networks.has(id)))
  const key = `${catalog.networksVersion} ${tenant} ${[...replaced]}`
  if (latest.get(catalog)?.key !== key) {
    const kept = catalog.networks.values().filter(({ id }) => !replaced.has(id))
    latest.set(catalog, { key, overlaps: overlapsOf(kept, tenant) })
  }
  const added = staged.flatMap(([, entry]) => (entry ? decode<NetworkRecord>(entry) : []))
  return overlapsOf(added, tenant, latest.get(catalog)!.overlaps)
}

function overlapsOf(networks: Iterable<NetworkRecord>, tenant: string, besides?: Overlaps): Overlaps {
  const [own, ofOthers]: [Cidr[], Cidr[]] = [[], []]
  for (const network of networks) collectIpv4Subnets(network, network.tenant === tenant ? own : ofOthers)
  return {
    own: defaultSubnetsOverlapping(own, besides?.own),
    ofOthers: defaultSubnetsOverlapping(ofOthers, besides?.ofOthers),
  }
}
