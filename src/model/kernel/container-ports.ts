/** The interfaces that other programs have given to a workload, and their ports on the host's bridges. */
import type { AntiSpoofPort } from "./firewall.ts"

export const CONTAINER_PORTS_TABLE = "ovl-containers"

/** An interface that ovl has not created, and that leads out of a workload's namespace. */
export interface ForeignInterface {
  name: string
  /** The type, such as `veth` or `macvlan`; null for a physical device. */
  kind: string | null
  mac: string
  isUp: boolean
  /** The first address of each family that is not link-local in IPv6, without prefix length. */
  addresses: string[]
  /** The other end of a veth, if that is on a bridge of the host. */
  port: { device: string; bridge: string } | null
}

export interface ContainerPortsState {
  /** The ports that pass only their own MAC and addresses. A port without addresses passes no IP. */
  bound: readonly AntiSpoofPort[]
  /** While a container starts that needs closed egress or routes first, no other port of a container passes a frame. */
  admitted: readonly string[] | null
}
