/** Values that DHCP, DHCPv6 and router advertisements have in common. */
import { type Bytes, concat, uint32 } from "../fields.ts"

/** Leases never end, so a guest keeps its address however long the daemon is down. */
export const INFINITE: Bytes = uint32(0xffff_ffff)

const LABEL_MAX_BYTES = 63
/** Leaves room for the other options in the 576 bytes that every DHCP client accepts. */
const DOMAIN_LIST_MAX_BYTES = 128

/** The labels of a name (RFC 1035, 3.1) without the final empty one; null if it is malformed. */
export function labelsOf(name: string): Uint8Array | null {
  const labels = name
    .replace(/\.$/, "")
    .split(".")
    .map((label) => new TextEncoder().encode(label))
  if (labels.some(({ length }) => length === 0 || length > LABEL_MAX_BYTES)) return null
  return concat(...labels.map((label) => [label.length, ...label]))
}

/** Uncompressed. Domains that are malformed or do not fit are left out. */
export function domainList(domains: readonly string[]): Uint8Array {
  let list = concat()
  for (const labels of domains.map(labelsOf))
    if (labels && list.length + labels.length < DOMAIN_LIST_MAX_BYTES) list = concat(list, labels, [0])
  return list
}
