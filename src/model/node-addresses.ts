/** The addresses at which a node may be reached. A certificate or a key tells whether it is that node which answers. */
import type { NodeRecord } from "./node.ts"

/** The likeliest first. Only `address` is a VTEP: no other may enter the VXLAN source filter. */
export function candidateAddresses({ address, publicAddress, addresses, observed }: NodeRecord): string[] {
  return [...new Set([address, publicAddress ?? address, ...(observed ?? []), ...(addresses ?? [])])]
}
