/** Reports which WireGuard this node uses, and the path to each node that it talks to through the tunnel. */
import { OvlError } from "../../base/errors.ts"
import type { StatusView } from "../../model/node.ts"
import { pathText } from "../../model/tunnel/path-text.ts"
import { type Check, type Finding, failed, ok, skipped, warning } from "../check.ts"
import { deviceWithAddress } from "../../agent/underlay/choose-vtep.ts"
import type { TunnelView } from "../../model/tunnel/schemas.ts"
import { readFirewalld, tunnelRemedy } from "../firewalld.ts"

/** Problems of the status that this check reports, as failures. */
export const TUNNEL_PROBLEMS: readonly string[] = ["handshake_failed", "tunnel_mtu"]

export const tunnel: Check = {
  name: "tunnel",
  async run(context): Promise<Finding[]> {
    const answers = await context.daemonAnswers()
    if (answers instanceof OvlError || !answers.status.tunnel) return []
    const firewalld = readFirewalld()
    const remedy = firewalld && tunnelRemedy(firewalld, deviceWithAddress(context.facts, answers.status.node.address))
    const firewall = remedy ? [warning("firewalld may block the tunnel", remedy)] : []
    return [...firewall, ...tunnelFindings(answers.status, answers.status.tunnel)]
  },
}

function tunnelFindings({ node, problems }: StatusView, view: TunnelView): Finding[] {
  const paths = view.peers.flatMap((peer) => {
    const name = `tunnel ${node.name} - ${peer.node}`
    if (peer.path === "connecting") return [skipped("the handshake is in progress", "", name)]
    return peer.path === "direct" || peer.path === "relay" ? [ok(pathText(peer), name)] : []
  })
  const faults = problems.filter(({ code }) => TUNNEL_PROBLEMS.includes(code))
  return [
    ok(`${view.device} (${view.implementation}) on UDP port ${view.port}${node.nat ? ", behind NAT" : ""}`),
    ...paths,
    ...faults.map(({ message, hint }) => failed(message, hint)),
  ]
}
