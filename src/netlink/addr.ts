/** Adds, removes and lists IPv4 and IPv6 interface addresses, like `ip address`. */
import {
  AF_INET,
  AF_INET6,
  AF_UNSPEC,
  IFA_ADDRESS,
  IFA_F_DADFAILED,
  IFA_F_DEPRECATED,
  IFA_F_NODAD,
  IFA_F_TEMPORARY,
  IFA_LOCAL,
  NLM_F_CREATE,
  NLM_F_REPLACE,
  RT_SCOPE_UNIVERSE,
  RTM_DELADDR,
  RTM_GETADDR,
  RTM_NEWADDR,
} from "./constants.ts"
import { attributesAfter, type MessageWriter, type ReceivedMessage } from "./message.ts"
import type { QuerySocket, RequestTarget } from "./request.ts"
import { addressFamily, splitPrefix } from "./address-bytes.ts"

/** The size of `struct ifaddrmsg`. */
const IFADDRMSG_BYTES = 8

export type Family = 4 | 6

export interface AddressSpec {
  /** Interface index. */
  index: number
  /** The address with its prefix length, such as `10.65.10.1/24`. */
  address: string
  /** If true, an IPv6 address is usable at once, without duplicate address detection. */
  nodad?: boolean
}

export interface Address {
  index: number
  family: Family
  address: string
  prefixLength: number
  /** Set for an IPv6 address that is a privacy address (RFC 8981), deprecated, or a duplicate. */
  transient?: true
}

function put(target: RequestTarget, type: number, flags: number, spec: AddressSpec): void {
  const { address, length } = splitPrefix(spec.address)
  const writer = target.begin(type, flags)
  writer.u8(addressFamily(address))
  writer.u8(length)
  writer.u8(spec.nodad === true ? IFA_F_NODAD : 0)
  writer.u8(RT_SCOPE_UNIVERSE)
  writer.u32(spec.index)
  writer.attributeAddress(IFA_LOCAL, address)
  writer.attributeAddress(IFA_ADDRESS, address)
  target.end()
}

/** Adds an address and the route of its subnet, or keeps it if the interface has it. */
export function replace(target: RequestTarget, spec: AddressSpec): void {
  put(target, RTM_NEWADDR, NLM_F_CREATE | NLM_F_REPLACE, spec)
}

/** Removes an address. Fails with EADDRNOTAVAIL if the interface does not have it. */
export function del(target: RequestTarget, spec: Pick<AddressSpec, "index" | "address">): void {
  put(target, RTM_DELADDR, 0, { index: spec.index, address: spec.address })
}

export interface AddressFilter {
  index?: number
  family?: Family
}

export function familyNumber(family: Family | undefined): number {
  return family === undefined ? AF_UNSPEC : family === 4 ? AF_INET : AF_INET6
}

/** The addresses of a namespace, or of one interface. */
export function list(socket: QuerySocket, filter: AddressFilter = {}): Address[] {
  const build = (writer: MessageWriter) => {
    writer.u32(familyNumber(filter.family))
    writer.u32(filter.index ?? 0)
  }
  const found = socket.dump(RTM_GETADDR, RTM_NEWADDR, build, decodeAddress)
  return filter.index === undefined ? found : found.filter((one) => one.index === filter.index)
}

/** Decodes an RTM_NEWADDR or RTM_DELADDR message; null for families other than IPv4 and IPv6. */
export function decodeAddress(message: ReceivedMessage): Address | null {
  const attributes = attributesAfter(message, IFADDRMSG_BYTES)
  const { view, start } = message
  const family = view.getUint8(start)
  if (family !== AF_INET && family !== AF_INET6) return null
  const found: Address = {
    index: view.getUint32(start + 4, true),
    family: family === AF_INET ? 4 : 6,
    address: "",
    prefixLength: view.getUint8(start + 1),
  }
  // For IPv4, the bit of IFA_F_TEMPORARY means a secondary address.
  if (family === AF_INET6 && view.getUint8(start + 2) & (IFA_F_TEMPORARY | IFA_F_DEPRECATED | IFA_F_DADFAILED))
    found.transient = true
  let local: string | null = null
  while (attributes.next()) {
    if (attributes.type === IFA_LOCAL) local = attributes.address()
    else if (attributes.type === IFA_ADDRESS) found.address = attributes.address() ?? ""
  }
  // On a point-to-point link IFA_ADDRESS is the peer's address, IFA_LOCAL the local one.
  found.address = local ?? found.address
  return found
}
