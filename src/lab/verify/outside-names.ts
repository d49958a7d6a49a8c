/**
 * Serves the domain names of a file's expectations while `lab verify` runs. Each name has an address of its own at the
 * outside host, so that a rule for one name opens neither another name nor the outside host's usual address.
 */
import { fnv1a } from "../../base/hash.ts"
import {
  parseQuery,
  queryFor,
  RCODE,
  responseCode,
  TYPE,
  udpLimit,
  writeAnswer,
  writeUpstreamQuery,
} from "../../dns/message.ts"
import { formatIp, hostPrefix, ipBytes, parseSubnet, subnetSize } from "../../model/addresses/ip.ts"
import { gatewaysOf } from "../../model/networks/network.ts"
import { hostNameOf } from "../../model/rules/dns-selector.ts"
import { DNS_PREFIX } from "../../model/services/selector.ts"
import { addr, NetlinkSocket } from "../../netlink/index.ts"
import { namesIn } from "../expectation.ts"
import type { VerifiedHost, VerifiedWorkload, VerifyContext } from "./context.ts"
import { LOOKUP } from "../../model/flows/text.ts"
import { announceProbe } from "./probe-file.ts"
import { exchangeByUdp, startResponder, answerByUdp } from "./test-listeners.ts"
import { answeredAddresses } from "../../dns/response.ts"
import { DNS_PORT } from "../../model/dns/queries.ts"

/** The range for tests of network devices (RFC 2544), which counts as outside. */
const NAME_RANGE = parseSubnet("198.18.0.0/15")
const LOOPBACK_INDEX = 1
const QUERY_ID = 1

type NamedHost = VerifyContext["plainHosts"][number]

/** Starts a resolver on each node. `hosts` has a host for each `dns:` selector. Errors: probe_failed. */
export async function serveOutsideNames(context: VerifyContext): Promise<Disposable & { hosts: NamedHost[] }> {
  const hosts = namedHosts(context)
  using opened = new DisposableStack()
  if (hosts.length > 0) {
    const socket = opened.use(NetlinkSocket.open({ namespace: context.outside.netns }))
    for (const { name, netns, address } of hosts) {
      const spec = { index: LOOPBACK_INDEX, address: hostPrefix(address) }
      addr.replace(socket, spec)
      opened.defer(() => addr.del(socket, spec))
      opened.use(await startResponder(netns, name, address))
    }
    for (const node of context.hosts) opened.use(await startResolver(node, hosts))
  }
  return Object.assign(opened.move(), { hosts })
}

/** An address follows from its name and not from the file's order, because workloads keep what they were answered. */
function namedHosts({ topology, outside }: VerifyContext): NamedHost[] {
  const taken = new Set<bigint>()
  return namesIn(topology.expect).map((name) => {
    let offset = BigInt(fnv1a(name)) % subnetSize(NAME_RANGE)
    while (taken.has(offset)) offset = (offset + 1n) % subnetSize(NAME_RANGE)
    taken.add(offset)
    return { name, netns: outside.netns, address: formatIp({ family: 4, value: NAME_RANGE.address + offset }) }
  })
}

/** Listens on the node's loopback, which its daemon asks because `lab up` has given the node an empty resolv.conf. */
function startResolver({ name, netns }: VerifiedHost, hosts: readonly NamedHost[]): Promise<Disposable> {
  return answerByUdp({ netns, name, address: "127.0.0.1", port: DNS_PORT }, (message) => answerTo(message, hosts))
}

function answerTo(message: Uint8Array, hosts: readonly NamedHost[]): Uint8Array | null {
  const parsed = parseQuery(message)
  if (!("query" in parsed)) return null
  const { query } = parsed
  const host = hosts.find(({ name }) => name === DNS_PREFIX + query.name)
  const records = host && query.type === TYPE.A ? [{ type: TYPE.A, data: ipBytes(host.address) }] : []
  return writeAnswer(query, host ? RCODE.ok : RCODE.nameError, records, 0, udpLimit(query))
}

/** Asks the workload's name server. Resolves to null without an answer, and to a null `address` if the answer has none. */
export async function lookUpFrom(
  { netns, endpoints }: VerifiedWorkload,
  selector: string,
  timeoutMs: number,
): Promise<{ address: string | null } | null> {
  const networks = endpoints.map(({ network }) => network).sort((a, b) => Number(a.internal) - Number(b.internal))
  const [gateway] = networks.flatMap(gatewaysOf)
  if (!gateway) return { address: null }
  const query = queryFor(hostNameOf(selector), TYPE.A)!
  const request = { address: gateway, port: DNS_PORT, data: writeUpstreamQuery(query, QUERY_ID) }
  announceProbe(netns, { to: selector, protocol: LOOKUP, port: null, durationMs: timeoutMs })
  // SERVFAIL says nothing about the rules, so it counts as no answer.
  return exchangeByUdp(netns, request, timeoutMs, (answer) =>
    responseCode(query, QUERY_ID, answer) === RCODE.serverFailure
      ? null
      : { address: answeredAddresses(query, answer)[0] ?? null },
  )
}
