/** What Docker sets up on the host only when it starts, so that its loss lasts: its firewall rules, and forwarding. */
import { shellWord } from "../../base/shell-word.ts"
import type { Family } from "../addresses/ip.ts"
import { deviceSysctl } from "../kernel/dataplane.ts"
import { FORWARDING_KEYS } from "../workloads/sysctls.ts"
import type { FoundCause } from "./sought-packet.ts"

export const RESTART_DOCKER = "systemctl restart docker"

export const MISSING_DOCKER_NAT: FoundCause = {
  text: "Docker's source NAT is missing, as after a flush of the firewall or with `--iptables=false`",
  hint: RESTART_DOCKER,
}

/**
 * Returns a cause if the host does not forward what arrives at one of these devices. A container's answers arrive at the
 * uplink, so pass that too. `sysctl` reads a setting of the host.
 */
export function forwardingOffAt(
  devices: readonly string[],
  family: Family,
  sysctl: (key: string) => string | null,
): FoundCause | null {
  const isHostOff = sysctl(FORWARDING_KEYS[family]) === "0"
  // Since Linux 6.17 a single device can forward IPv6 while the host does not.
  const isOff = (device: string) =>
    family === 4
      ? sysctl(deviceSysctl(4, device, "forwarding")) === "0"
      : isHostOff && sysctl(deviceSysctl(6, device, "force_forwarding")) !== "1"
  const device = devices.find(isOff)
  if (device === undefined) return null
  // The host's setting changes that of every device.
  const key = isHostOff ? FORWARDING_KEYS[family] : deviceSysctl(4, device, "forwarding")
  return { text: `${key} is 0`, hint: `sysctl -w ${shellWord(`${key}=1`)}` }
}
