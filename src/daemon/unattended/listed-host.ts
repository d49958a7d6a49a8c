/** Decides whether SERVER names this host. No name is resolved, so the answer does not depend on the state of DNS. */
import { canonicalIp } from "../../model/addresses/ip.ts"
import { foldName } from "../../model/names.ts"
import { hostOf } from "../../transport/address.ts"
import { withPeerPort } from "../../transport/peer-port.ts"

/** Whether an entry of `servers` is one of the addresses or names in `own`, or such a name with a domain. */
export function isListed(servers: readonly string[], own: readonly (string | undefined)[]): boolean {
  const known = own.filter((each) => each !== undefined).map((each) => canonicalIp(each) ?? foldName(each))
  return servers.some((server) => {
    const host = foldName(hostOf(withPeerPort(server)))
    const ip = canonicalIp(host)
    return ip === null ? known.includes(host) || known.includes(host.split(".")[0]!) : known.includes(ip)
  })
}
