import { OvlError } from "../../base/errors.ts"
import { isTunClosed } from "../../linux/interfaces.ts"
import { maySetGroups } from "../../linux/user-namespace.ts"
import type { WireguardImplementation } from "../../model/tunnel/wireguard.ts"

/** Refuses `what` in an ordinary user's namespace where wireguard-go could not start. Errors: not_root. */
export function refuseClosedTun(what: string, implementation: () => WireguardImplementation | null): void {
  if (maySetGroups() || !isTunClosed() || implementation() !== "wireguard-go") return
  throw new OvlError("not_root", `${what}: the kernel has no WireGuard, and this user cannot open /dev/net/tun`, {
    hint: "start the lab with sudo",
  })
}
