/**
 * Says how a bridge recognises the frames that a fault applies to. That happens at the receiver's port: only there is a
 * broadcast a frame for one receiver, and nothing is encapsulated or encrypted. Pure.
 */
import { VXLAN_NAME } from "../../model/kernel/dataplane.ts"
import type { Bridge, LabBridges, Port } from "./bridges.ts"
import { directionsOf, dropsAll, type Fault } from "./fault.ts"
import { withRouters } from "./members.ts"

/** The frames of a fault that a bridge forwards from one port to another. */
export interface FaultPath {
  fault: Fault
  bridge: Bridge
  from: string
  /** Null: from any address. */
  sourceMac: string | null
  to: string
  /** Of the network. */
  mtu: number
}

type Lab = Pick<LabBridges, "switch" | "overlays" | "sites">

/** A cable that is down has no paths, and neither has a member that does not exist. */
export function faultPathsOf(fault: Fault, lab: Lab): FaultPath[] {
  const bridges = fault.of === "workloads" ? lab.overlays : lab.switch === null ? [] : [lab.switch]
  const directions = directionsOf(withRouters(fault, lab.sites))
  return bridges.flatMap((bridge) => {
    const remote = bridges.flatMap((other) => (other !== bridge && other.network === bridge.network ? other.ports : []))
    return bridge.ports.flatMap(({ member, device, mtu, site }): FaultPath[] => {
      const senders = directions.flatMap(([from, to]) => (to === member ? from : []))
      const receivers = directions.flatMap(([from, to]) => (from === member ? to : []))
      const path = (from: string, sourceMac: string | null, to = device) => ({
        fault,
        bridge,
        from,
        sourceMac,
        to,
        mtu,
      })
      // A port that may spoof sends the frames of others too: as a switch, or with the virtual MAC of VRRP.
      const areAllRemote = (names: string[]) =>
        bridge.allowsSpoofing && remote.length > 0 && portsOf(names, remote).length === remote.length
      const remoteMacs = areAllRemote(senders) ? [null] : portsOf(senders, remote).map(({ mac }) => mac)
      return [
        ...portsOf(senders, bridge.ports)
          .filter((sender) => sender.site === site)
          .map((sender) => path(sender.device, null)),
        ...remoteMacs.map((mac) => path(VXLAN_NAME, mac)),
        ...(dropsAll(fault) && areAllRemote(receivers) ? [path(device, null, VXLAN_NAME)] : []),
      ]
    })
  })
}

function portsOf(names: readonly string[], ports: readonly Port[]): Port[] {
  return ports.filter(({ member }) => member !== null && names.includes(member))
}

/** The senders whose frames escape the fault somewhere if they have another source address than their interface. */
export function sendersKnownByMac(fault: Fault, lab: Lab): string[] {
  const paths = faultPathsOf(fault, lab)
  const isStopped = ({ device }: Port, bridge: Bridge) =>
    paths.some((path) => path.bridge === bridge && path.from === device && path.to === VXLAN_NAME)
  const isKnownByMac = ({ mac }: Port, { network }: Bridge) =>
    paths.some(({ bridge, sourceMac }) => bridge.network === network && sourceMac === mac)
  const ports = lab.overlays
    .filter(({ allowsSpoofing }) => allowsSpoofing)
    .flatMap((bridge) => bridge.ports.filter((port) => isKnownByMac(port, bridge) && !isStopped(port, bridge)))
  return [...new Set(ports.flatMap(({ member }) => member ?? []))]
}
