/** Checks whether the node's ports are free, and which program uses them if not. */
import { VXLAN_PORT } from "../../base/limits.ts"
import { type ListeningProcess, listeningProcesses } from "../../linux/net/listening-sockets.ts"
import { parseHttpAddress } from "../../api/http-address.ts"
import {
  HELLO_PORT,
  SECURE_VXLAN_PORT,
  STANDBY_DEVICE,
  STANDBY_PORT,
  TUNNEL_DEVICE,
  TUNNEL_PORT,
} from "../../model/tunnel/addresses.ts"
import { findOwnLink } from "../../kernel/tunnel/wireguard.ts"
import { NetlinkSocket } from "../../netlink/index.ts"
import { parseAddress } from "../../transport/address.ts"
import { type Check, type Finding, failed, ok, warning } from "../check.ts"

export const ports: Check = {
  name: "ports",
  run(context): Finding[] {
    const { http, https, bind } = context.options
    const pid = context.daemonPid()
    const check = (protocol: "tcp" | "udp", port: number, what: string, alternative: string) =>
      portFinding({ protocol, port, what }, listeningProcesses(protocol, port), pid, alternative)
    const tcp = (port: number, what: string, option: string) =>
      check("tcp", port, what, `or choose another with ${option} ADDR:PORT`)
    // Clients do not listen for other nodes. An unreadable identity is treated as a server's.
    const isClient = context.readableIdentity()?.role === "client"
    const [httpPort, httpsPort] = [http, https].map((text) => parseHttpAddress(text ?? "off")?.port)
    return [
      ...(isClient ? [] : [tcp(parseAddress(bind).port, "other nodes", "--bind")]),
      ...(httpPort === undefined ? [] : [tcp(httpPort, "the API", "--http")]),
      ...(httpsPort === undefined || httpsPort === httpPort ? [] : [tcp(httpsPort, "the API with TLS", "--https")]),
      check("udp", VXLAN_PORT, "VXLAN", "the port of VXLAN cannot be changed"),
      ...tunnelPorts(pid),
    ]
  },
}

/**
 * Checks the tunnel's UDP ports. It only warns, since most clusters need no tunnel, and the daemon reports a tunnel
 * that fails.
 */
function tunnelPorts(daemon: number | null): Finding[] {
  using host = NetlinkSocket.open()
  const taken = [TUNNEL_PORT, STANDBY_PORT, SECURE_VXLAN_PORT, HELLO_PORT].flatMap((port) => {
    const device = port === STANDBY_PORT ? STANDBY_DEVICE : TUNNEL_DEVICE
    const isOwn = ({ pid, program }: ListeningProcess) =>
      pid === null || program === "wireguard-go" ? findOwnLink(host, device) !== null : pid === daemon
    const other = listeningProcesses("udp", port).find((holder) => !isOwn(holder))
    if (!other) return []
    const detail = `in use by ${describe(other)}: not available for secure networks and nodes behind NAT`
    return [warning(detail, "give it another port; those of the tunnel cannot be changed", `port ${port}/udp`)]
  })
  return taken.length > 0 ? taken : [ok("available for the tunnel", `port ${TUNNEL_PORT}-${HELLO_PORT}/udp`)]
}

/**
 * Reports whether a port is free, used by the daemon or the kernel, or taken by another program. Exported for tests.
 */
export function portFinding(
  { protocol, port, what }: { protocol: "tcp" | "udp"; port: number; what: string },
  holders: readonly ListeningProcess[],
  daemon: number | null,
  alternative: string,
): Finding {
  const name = `port ${port}/${protocol}`
  const others = holders.filter(({ kernel, pid }) => !kernel && (pid === null || pid !== daemon))
  if (others.length > 0) {
    const holder = [...new Set(others.map(describe))].join(", ")
    // Without root, the owner of a socket is unknown, even if it is the daemon.
    if (daemon !== null && others.every(({ pid }) => pid === null)) return ok("in use, most likely by the daemon", name)
    return failed(`in use by ${holder}: not available for ${what}`, `stop it, ${alternative}`, name)
  }
  if (holders.some(({ kernel }) => kernel)) return ok("in use by the kernel for VXLAN devices", name)
  return ok(holders.length > 0 ? `in use by the daemon (pid ${daemon}) for ${what}` : `free, for ${what}`, name)
}

function describe({ pid, program, kernel }: ListeningProcess): string {
  if (kernel) return "a device of the kernel"
  return pid === null ? "a program of another user" : `${program ?? "a program"} (pid ${pid})`
}
