/** A DHCPv6 server (RFC 8415) for one client with a fixed address. It keeps no state. */
import { ipBytes } from "../../model/addresses/ip.ts"
import type { GuestAddress, GuestLease } from "../../model/endpoints/guest.ts"
import { type Bytes, concat, macBytes, readUint16, uint16, uint32 } from "../fields.ts"
import { domainList, INFINITE, labelsOf } from "./frames.ts"
import { isSameList } from "../../base/same-list.ts"

const TYPE = {
  solicit: 1,
  advertise: 2,
  request: 3,
  confirm: 4,
  renew: 5,
  rebind: 6,
  reply: 7,
  release: 8,
  decline: 9,
  informationRequest: 11,
} as const
/** Option codes of RFC 8415, RFC 3646 (23, 24) and RFC 4704 (39). */
const OPTION = {
  clientId: 1,
  serverId: 2,
  iaNa: 3,
  address: 5,
  preference: 7,
  status: 13,
  rapidCommit: 14,
  nameServers: 23,
  searchDomains: 24,
  fqdn: 39,
} as const
const STATUS = { success: 0, noAddressesAvailable: 2, notOnLink: 4 } as const
/** Messages that must name their server (RFC 8415, 16). */
const TO_ONE_SERVER: readonly number[] = [TYPE.request, TYPE.renew, TYPE.release, TYPE.decline]
/** The preference value that makes a client take the offer without waiting for other servers. */
const HIGHEST_PREFERENCE = 255
/** The FQDN flags that say that the server maintains the name in DNS, whatever the client asks for. */
const FQDN_SERVER_OVERRIDES = 3
/** DUID-LL for Ethernet; the MAC follows. */
const DUID_LL = [0, 3, 0, 1]
const DUID_MAX_BYTES = 130
const HEADER_BYTES = 4
/** The size of the fields IAID, T1 and T2 at the start of an identity association. */
const IA_HEADER_BYTES = 12
const ADDRESS_BYTES = 16
/** The maximum number of former addresses that one reply withdraws. */
const WITHDRAWN_MAX = 8

type Options = readonly { code: number; value: Uint8Array }[]

/** Returns the reply message, or null if the request is malformed, is for another server, or needs no reply. */
export function answerDhcp6(message: Uint8Array, lease: GuestLease, own: GuestAddress): Uint8Array | null {
  const options = message.length < HEADER_BYTES ? null : readOptions(message.subarray(HEADER_BYTES))
  if (options === null) return null
  const type = message[0]!
  const serverId = concat(DUID_LL, macBytes(lease.gatewayMac))
  const client = find(options, OPTION.clientId)
  const server = find(options, OPTION.serverId)
  if (client ? client.length > DUID_MAX_BYTES : type !== TYPE.informationRequest) return null
  if (server ? !isSameList(server, serverId) : TO_ONE_SERVER.includes(type)) return null
  const body = replyOptions(type, options, lease, own)
  if (body === null) return null
  const isOffer = type === TYPE.solicit && !find(options, OPTION.rapidCommit)
  const solicited = isOffer ? option(OPTION.preference, [HIGHEST_PREFERENCE]) : option(OPTION.rapidCommit)
  return concat(
    [isOffer ? TYPE.advertise : TYPE.reply],
    message.subarray(1, HEADER_BYTES),
    client ? option(OPTION.clientId, client) : [],
    option(OPTION.serverId, serverId),
    type === TYPE.solicit ? solicited : [],
    body,
  )
}

function replyOptions(type: number, options: Options, lease: GuestLease, own: GuestAddress): Bytes | null {
  const association = find(options, OPTION.iaNa)
  if (association && association.length < IA_HEADER_BYTES) return null
  const held = association ? addressesIn(association) : []
  const foreign = held.filter((address) => !isSameList(address, ipBytes(own.address)))
  switch (type) {
    case TYPE.solicit:
    case TYPE.request:
      return concat(assignment(association, own, []), configuration(options, lease, own))
    case TYPE.renew:
    case TYPE.rebind:
      return concat(assignment(association, own, foreign), configuration(options, lease, own))
    case TYPE.confirm:
      return held.length === 0 ? null : status(foreign.length === 0 ? STATUS.success : STATUS.notOnLink)
    case TYPE.release:
    case TYPE.decline:
      return status(STATUS.success)
    case TYPE.informationRequest:
      return configuration(options, lease, own)
    default:
      return null
  }
}

/**
 * Encodes the IA_NA option with the guest's address. The addresses in `withdrawn` get lifetimes of zero, which
 * withdraws them.
 */
function assignment(association: Uint8Array | undefined, own: GuestAddress, withdrawn: readonly Uint8Array[]): Bytes {
  if (!association) return status(STATUS.noAddressesAvailable)
  return option(
    OPTION.iaNa,
    concat(association.subarray(0, 4), INFINITE, INFINITE),
    option(OPTION.address, ipBytes(own.address), INFINITE, INFINITE),
    ...withdrawn.slice(0, WITHDRAWN_MAX).map((address) => option(OPTION.address, address, uint32(0), uint32(0))),
  )
}

function configuration(options: Options, lease: GuestLease, own: GuestAddress): Bytes {
  const domains = domainList(lease.searchDomains)
  // The FQDN option goes only to a client that has sent it (RFC 4704, 6).
  const name = find(options, OPTION.fqdn) && labelsOf(lease.hostname)
  return concat(
    own.nameServer ? option(OPTION.nameServers, ipBytes(own.nameServer)) : [],
    own.nameServer && domains.length > 0 ? option(OPTION.searchDomains, domains) : [],
    name ? option(OPTION.fqdn, [FQDN_SERVER_OVERRIDES], name, [0]) : [],
  )
}

function addressesIn(association: Uint8Array): Uint8Array[] {
  return (readOptions(association.subarray(IA_HEADER_BYTES)) ?? [])
    .filter(({ code, value }) => code === OPTION.address && value.length >= ADDRESS_BYTES)
    .map(({ value }) => value.subarray(0, ADDRESS_BYTES))
}

/** Parses a list of options. Returns null if an option is truncated. */
function readOptions(bytes: Uint8Array): Options | null {
  const options = []
  for (let at = 0; at < bytes.length;) {
    const end = at + 4 + readUint16(bytes, at + 2)
    if (end > bytes.length) return null
    options.push({ code: readUint16(bytes, at), value: bytes.subarray(at + 4, end) })
    at = end
  }
  return options
}

function find(options: Options, code: number): Uint8Array | undefined {
  return options.find((each) => each.code === code)?.value
}

function status(code: number): Bytes {
  return option(OPTION.status, uint16(code))
}

function option(code: number, ...parts: Bytes[]): Bytes {
  const value = concat(...parts)
  return concat(uint16(code), uint16(value.length), value)
}
