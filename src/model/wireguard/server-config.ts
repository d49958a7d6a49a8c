/** The key, port and public address with which one node serves the WireGuard clients of one network. */
import * as z from "zod"
import { canonicalIp } from "../addresses/ip.ts"
import type { NodeRecord } from "../nodes/node.ts"
import { candidateAddresses, isPrivateAddress, outsideAddresses } from "../nodes/node-addresses.ts"
import { keySchema } from "../tunnel/schemas.ts"
import { type ClientSpec, type Server, serverSchema } from "./schemas.ts"

export const serverConfigSchema = z.object({
  networkId: z.string().max(64),
  privateKey: keySchema,
  port: serverSchema.shape.port,
  publicPort: serverSchema.shape.publicPort,
  /** The host of `attach --public-address`. Without this field, files get the node's present address. */
  publicAddress: serverSchema.shape.publicAddress.optional(),
  /** The daemon's own `--public-address` at the time when `publicAddress` was given. */
  daemonAddress: z.string().max(254).optional(),
})
export type ServerConfig = z.infer<typeof serverConfigSchema>

/** Returns the host for `Endpoint` in a file that is printed now. */
export function publicAddressOf(config: ServerConfig, node: NodeRecord): string {
  return givenAddress(config, node) ?? defaultAddress(node)
}

/** Applies `attach --public-address`. A host without a port means the port on which the node listens. */
export function withPublicAddress(
  config: ServerConfig,
  { publicAddress, publicPort }: Pick<ClientSpec, "publicAddress" | "publicPort">,
  node: NodeRecord,
): ServerConfig {
  if (publicAddress === undefined) return { ...config, publicPort: publicPort ?? config.publicPort }
  const { networkId, privateKey, port } = config
  const following = { networkId, privateKey, port, publicPort: publicPort ?? port }
  if (publicAddress === defaultAddress(node)) return following
  return { ...following, publicAddress, daemonAddress: daemonAddress(node) }
}

/**
 * Derives a config from a client's file, which is all that version 0.4 has stored. The file does not tell a given IP
 * address from a former one of the node, so the daemon's `--public-address` takes precedence.
 */
export function configOfFile(
  key: Pick<ServerConfig, "networkId" | "privateKey">,
  file: Server,
  node: NodeRecord,
): ServerConfig {
  const config = { ...key, port: file.port, publicPort: file.publicPort }
  return isIp(file.publicAddress) && daemonAddress(node) ? config : withPublicAddress(config, file, node)
}

/**
 * Whether a file has an IP address that is no longer the node's. The node cannot tell that for a DNS name, for the public
 * address of a NAT in front of it, or while its clients use an address that was given to `attach`.
 */
export function hasFormerAddress(file: Server, config: ServerConfig, node: NodeRecord): boolean {
  const address = canonicalIp(file.publicAddress)
  if (address === null || givenAddress(config, node) !== undefined) return false
  if (!isPrivateAddress(address) && !daemonAddress(node) && isPrivateAddress(defaultAddress(node))) return false
  return ![...candidateAddresses(node), ...outsideAddresses(node)].includes(address)
}

/** A given DNS name always holds. A given IP address holds until the daemon gets another `--public-address`. */
function givenAddress(config: ServerConfig, node: NodeRecord): string | undefined {
  const present = daemonAddress(node)
  const hasMoved = present !== undefined && present !== config.daemonAddress
  return hasMoved && isIp(config.publicAddress ?? "") ? undefined : config.publicAddress
}

function daemonAddress(node: NodeRecord): string | undefined {
  return node.publicName ?? node.publicAddress ?? undefined
}

function defaultAddress(node: NodeRecord): string {
  return node.publicName ?? outsideAddresses(node)[0] ?? node.address
}

function isIp(host: string): boolean {
  return canonicalIp(host) !== null
}
