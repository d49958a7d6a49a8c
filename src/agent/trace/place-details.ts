/** Describes the kernel state that determines forwarding at each hop of one end of a trace. */
import { bareIp } from "../../model/addresses/ip.ts"
import { VXLAN_NAME } from "../../model/dataplane.ts"
import type { TraceEnd } from "../../model/diagnostics/trace.ts"
import { addressesOf } from "../../model/endpoint.ts"
import { TUNNEL_DEVICE } from "../../model/tunnel/addresses.ts"
import type { LocalEnd } from "./local-end.ts"

type Places = TraceEnd["places"]

export function placeDetails(end: LocalEnd): Places {
  const { task, endpoint, network, ifname, bridge, route, hostRoute, observed } = end
  const isOverlay = task.way === "overlay"
  const own = addressesOf((!isOverlay && endpoint.egress) || endpoint)
    .map(bareIp)
    .join(", ")
  // The packet uses `lo`, or an egress interface that ovl does not manage, such as Docker's.
  const aside = route?.device === "lo" || (!isOverlay && endpoint.egress === null) ? route : null
  const isOpen = isOverlay && network.allowSpoof
  const udp = `udp dport ${end.vxlanPort} passes`
  return {
    interface: {
      at: aside?.device ?? ifname,
      outbound: `route ${route?.text ?? "unknown"}`,
      inbound: `${endpoint.workload} has ${aside?.source ?? own}`,
    },
    port: {
      at: bridge.port,
      outbound: isOpen ? "anti-spoofing is off" : `anti-spoofing admits ${own}`,
      inbound: `pair with ${ifname} of ${endpoint.workload}`,
    },
    bridge: {
      at: bridge.name,
      outbound: isOverlay ? bridgeRow(end, end.peer?.mac) : `gateway ${route?.via ?? endpoint.egress?.gateway}`,
      inbound: isOverlay ? bridgeRow(end, endpoint.mac) : `port ${bridge.port}`,
    },
    vxlan: {
      at: VXLAN_NAME,
      outbound: vxlanRows(end),
      inbound: `VNI ${observed?.vxlan?.vni ?? network.vni} is ${network.name}`,
    },
    firewall: { at: "firewall", outbound: isOverlay ? udp : "passes", inbound: isOverlay ? udp : "passes" },
    underlay:
      end.tunnelPath !== null
        ? { at: TUNNEL_DEVICE, outbound: `WireGuard peer ${end.nextHost}, ${end.tunnelPath}`, inbound: "is decrypted" }
        : { at: "underlay", outbound: `route ${hostRoute?.text ?? "unknown"}`, inbound: "arrives" },
  }
}

function bridgeRow({ observed, peerIp }: LocalEnd, mac: string | undefined): string {
  if (mac === undefined) return `${peerIp} is no endpoint`
  const port = observed?.ports.find(({ staticMacs }) => staticMacs.includes(mac))
  return port ? `fdb ${mac} dev ${port.name} static` : `${mac} is on no local port: to ${VXLAN_NAME}`
}

function vxlanRows({ observed, peer, peerIp, nextHost }: LocalEnd): string {
  const neighbour = observed?.neighbours.find(({ ip }) => ip === peerIp)
  const fdb = `fdb ${peer?.mac} dst ${nextHost ?? "unknown"}`
  return neighbour ? `neigh ${peerIp}, ${fdb}` : fdb
}
