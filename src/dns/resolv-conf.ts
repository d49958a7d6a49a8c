/** Parses the host's resolv.conf(5), and writes that of a workload. */
import { isAddress } from "../model/addresses/ipv4.ts"

/** Nameservers that the C library uses (MAXNS, resolv.h). */
const DNS_RESOLVERS_MAX = 3
/**
 * `timeout` in a workload's resolv.conf. Longer than DNS_FORWARD_TIMEOUT_MS, so that ovl's failure answer arrives
 * first.
 */
const DNS_CLIENT_TIMEOUT_S = 2

export interface ResolvConf {
  /** At most DNS_RESOLVERS_MAX. An IPv6 address may have a zone: `fe80::1%eth0`. */
  servers: string[]
  search: string[]
}

/** Like the C library: the last `search` or `domain` line counts, unknown lines are ignored. */
export function parseResolvConf(text: string): ResolvConf {
  const servers: string[] = []
  let search: string[] = []
  for (const line of text.split("\n")) {
    const [word, ...rest] = line
      .replace(/[#;].*$/, "")
      .trim()
      .split(/\s+/)
    const [first = ""] = rest
    if (word === "nameserver" && isAddress(first.split("%")[0] ?? "") && servers.length < DNS_RESOLVERS_MAX)
      servers.push(first)
    if (word === "search" || word === "domain") search = word === "search" ? rest : rest.slice(0, 1)
  }
  return { servers, search }
}

/**
 * The resolv.conf of a workload whose nameservers are these gateways. With `ndots:0` names are first resolved as they
 * are, so that `<workload>` and `<workload>.<network>` are not tried in the host's search domains before. glibc tries
 * unknown names in the search domains afterwards (see `search-list.ts`); musl does not with ndots:0. musl waits for
 * `timeout` after a failure.
 */
export function workloadResolvConf(gateways: readonly string[], search: readonly string[]): string {
  const domains = search.filter((domain) => domain !== ".")
  return [
    ...(domains.length > 0 ? [`search ${domains.join(" ")}`] : []),
    ...gateways.slice(0, DNS_RESOLVERS_MAX).map((gateway) => `nameserver ${gateway}`),
    `options ndots:0 timeout:${DNS_CLIENT_TIMEOUT_S}`,
    "",
  ].join("\n")
}
