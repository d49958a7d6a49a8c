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

/** The state of `docker_gwbridge`, which has neither MAC nor ports until Docker has created it. */
export interface GatewayBridge {
  mac: string | undefined
  /** The ports with a carrier. A container's port gets it when its other end is up in the container. */
  livePorts: string[]
}

export interface ContainerPortsState {
  /** The ports that pass only their own MAC and addresses. A port without addresses passes no IP. */
  bound: readonly AntiSpoofPort[]
  /** While a closed container starts, only these ports and the bound ones reach the host by `docker_gwbridge`. */
  admitted: readonly string[] | null
}
