/**
 * Says how a bridge recognises the frames that a fault applies to. That happens at the receiver's port: only there is a
 * broadcast a frame for one receiver, and nothing is encapsulated or encrypted. Pure.
 */
import { VXLAN_NAME } from "../../model/dataplane.ts"
import type { Bridge, LabBridges } from "./bridges.ts"
import { directionsOf, type Fault } from "./fault.ts"

/** The frames of a fault that a bridge forwards from one port to another. */
export interface Flow {
  fault: Fault
  bridge: Bridge
  from: string
  /** Null: from any address. */
  sourceMac: string | null
  to: string
  /** Of `to`. */
  mtu: number
}

/** A cable that is down has no flows, and neither has a member that does not exist. */
export function flowsOf(fault: Fault, lab: Pick<LabBridges, "switch" | "overlays">): Flow[] {
  const bridges = fault.of === "workloads" ? lab.overlays : lab.switch === null ? [] : [lab.switch]
  return directionsOf(fault).flatMap(([sender, receiver]) =>
    bridges.flatMap((bridge) => {
      const port = bridge.ports.find(({ member }) => member === receiver)
      const origin = port && originOf(sender, bridge, bridges)
      return origin ? { fault, bridge, ...origin, to: port.device, mtu: port.mtu } : []
    }),
  )
}

function originOf(sender: string, bridge: Bridge, all: readonly Bridge[]): Pick<Flow, "from" | "sourceMac"> | null {
  const local = bridge.ports.find(({ member }) => member === sender)
  if (local) return { from: local.device, sourceMac: null }
  const remote = all.flatMap((other) => (other !== bridge && other.network === bridge.network ? other.ports : []))
  const port = remote.find(({ member }) => member === sender)
  if (!port) return null
  // The other end of a wire may be a switch, which sends the frames of others.
  return { from: VXLAN_NAME, sourceMac: bridge.allowsSpoofing && remote.length === 1 ? null : port.mac }
}
