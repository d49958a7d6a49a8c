import { networkInterfaces } from "node:os"
import { LOCAL_ADDRESSES_MAX } from "../../model/tunnel/nat.ts"

/** This host's IPv4 addresses, to detect NAT; null if there are too many to send. */
export function localAddresses(): string[] | null {
  const all = Object.values(networkInterfaces()).flatMap((addresses) => addresses ?? [])
  const addresses = all.filter(({ family }) => family === "IPv4").map(({ address }) => address)
  return addresses.length > LOCAL_ADDRESSES_MAX ? null : addresses
}
