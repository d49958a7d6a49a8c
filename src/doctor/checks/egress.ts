/**
 * Sends one UDP packet from a workload to another node or to the default gateway and checks that it leaves the host with
 * the host's address. ovl's own rules accept it, but a table of another program (firewalld, mangle) may drop it. Its TTL is
 * too small for a further router.
 */
import { OvlError } from "../../base/errors.ts"
import { sendUnfragmented } from "../../linux/ip-sockets.ts"
import { ETHERNET_BYTES, type Frame, PacketSocket } from "../../linux/packet-socket.ts"
import { bareIp, familyOf, ipBytes, parseIp, parseSubnet, subnetContains } from "../../model/addresses/ip.ts"
import { parseIpv4 } from "../../model/addresses/ipv4.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import type { EndpointView } from "../../model/endpoint.ts"
import { USER_CHAIN } from "../../model/kernel/firewall.ts"
import type { HostFacts } from "../../model/kernel/observed.ts"
import { qualifiedName } from "../../model/tenant.ts"
import { localName } from "../../model/workload-name.ts"
import { type Check, type Finding, failed, ok, warning } from "../check.ts"
import type { DaemonAnswers, DoctorContext } from "../context.ts"

/** How long the test packet is waited for. */
const CAPTURE_TIMEOUT_MS = 500

/** First port of traceroute: normally unused. */
const PORT = 33_434
/** Enough for this host and the next one. */
const TTL = 2
const ETHERTYPE_IPV4 = 0x0800
const ETHERTYPE_ARP = 0x0806
const FRAMES_MAX = 4_096
const POLL_INTERVAL_MS = 10

export const egress: Check = {
  name: "egress",
  async run(context): Promise<Finding[]> {
    const answers = await context.daemonAnswers()
    if (answers instanceof OvlError || !context.options.isRoot) return []
    // The test packet of a member with routes may rightly take one of them.
    const routed = context.kernel.routes.namespaces()
    const workload = answers.endpoints.find(
      (each) => hasEgress(each, answers.status.node.name) && !routed.includes(each.netns!),
    )
    const to = workload && destination(answers, context.facts, workload)
    const device = to && deviceTo(context.facts, to)
    // Nothing to test without a workload or a destination.
    if (!workload || !to || !device) return []
    const left = await sendTestPacket(workload, to, device)
    const words = `a packet from ${localName(workload)} to ${to}`
    if (left === "translated") return [ok(`${words} leaves through ${device} with this host's address`)]
    if (left === "bare")
      return [
        failed(
          `${words} leaves through ${device} with the workload's own address`,
          "see `iptables -t nat -S`: a rule before ovl's prevents the source NAT",
        ),
      ]
    return [lost(`${words} does not leave through ${device}`, context)]
  },
}

function lost(detail: string, { userChains, blockedByFirewalld }: DoctorContext): Finding {
  if (blockedByFirewalld?.egress) return failed(detail, blockedByFirewalld.remedy)
  if (userChains.some(({ family, hasRules, isUsed }) => family === 4 && hasRules && isUsed))
    return warning(detail, `check your rules in ${USER_CHAIN}, then \`nft list ruleset\` for a rule that drops it`)
  return failed(
    detail,
    "a rule outside of the iptables filter table drops it: see `nft list ruleset` and `iptables -t mangle -S`",
  )
}

function hasEgress(endpoint: EndpointView, self: string): boolean {
  return endpoint.node === self && endpoint.netns !== null && endpoint.egress !== null && endpoint.state === "up"
}

/**
 * Exported for tests. The address of another node that is not behind NAT, else the default gateway. An address in a subnet of
 * the workload's own networks does not lead to the host's network: the check of the routes reports such a subnet.
 */
export function destination(
  { nodes, status, networks, endpoints }: Pick<DaemonAnswers, "nodes" | "status" | "networks" | "endpoints">,
  { routes }: Pick<HostFacts, "routes">,
  { netns }: Pick<EndpointView, "netns">,
): string | undefined {
  const names = endpoints
    .filter((each) => each.netns === netns)
    .map(({ network, tenant }) => qualifiedName({ name: network, tenant }))
  const own = networks.filter((each) => names.includes(qualifiedName(each))).flatMap(({ subnets }) => subnets)
  const others = nodes
    .filter(
      ({ id, state, address, nat }) => id !== status.node.id && !nat && state === "alive" && familyOf(address) === 4,
    )
    .map(({ address }) => address)
  const gateways = routes.flatMap(({ dst, via }) => (dst === "default" && via !== null ? [via] : []))
  return [...others, ...gateways].find(
    (address) => !own.some(({ subnet }) => subnetContains(parseSubnet(subnet), parseIp(address)!)),
  )
}

/** Exported for tests. Device of the route with the longest prefix that contains the address. */
export function deviceTo({ routes }: Pick<HostFacts, "routes">, address: string): string | null {
  const ip = parseIp(address)
  const holding = routes.flatMap(({ dst, device }) => {
    if (device === null || device === EGRESS_BRIDGE_NAME || ip === null) return []
    if (dst === "default") return [{ device, prefix: 0 }]
    const subnet = parseSubnet(dst.includes("/") ? dst : `${dst}/32`)
    return subnetContains(subnet, ip) ? [{ device, prefix: subnet.prefix }] : []
  })
  return holding.sort((a, b) => b.prefix - a.prefix)[0]?.device ?? null
}

type Seen = "translated" | "bare"

async function sendTestPacket(workload: EndpointView, to: string, device: string): Promise<Seen | null> {
  const from = bareIp(workload.egress!.ip)
  using socket = PacketSocket.open({ device })
  const refused = sendUnfragmented({
    namespace: workload.netns!,
    from: ipBytes(from),
    to: ipBytes(to),
    port: PORT,
    payload: new Uint8Array(16),
    ttl: TTL,
  })
  if (refused !== null) return null
  for (let waited = 0; waited < CAPTURE_TIMEOUT_MS; waited += POLL_INTERVAL_MS) {
    for (const frame of socket.drain(FRAMES_MAX)) {
      const seen = seenIn(frame, from, to)
      if (seen !== null) return seen
    }
    await Bun.sleep(POLL_INTERVAL_MS)
  }
  return null
}

/** Exported for tests. An ARP request for `to` counts as well: the kernel sends it after the packet passed all rules. */
export function seenIn({ bytes, outgoing }: Frame, from: string, to: string): Seen | null {
  if (!outgoing || bytes.length < ETHERNET_BYTES + 28) return null
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  const type = view.getUint16(12)
  const addressAt = (at: number) => view.getUint32(ETHERNET_BYTES + at)
  if (type === ETHERTYPE_ARP) return addressAt(24) === parseIpv4(to) ? "translated" : null
  const headerBytes = (bytes[ETHERNET_BYTES]! & 0xf) * 4
  if (type !== ETHERTYPE_IPV4 || bytes[ETHERNET_BYTES + 9] !== 17 || addressAt(16) !== parseIpv4(to)) return null
  if (bytes.length < ETHERNET_BYTES + headerBytes + 8) return null
  if (view.getUint16(ETHERNET_BYTES + headerBytes + 2) !== PORT) return null
  return addressAt(12) === parseIpv4(from) ? "bare" : "translated"
}
