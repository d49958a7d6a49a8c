/** Asks the daemon that an installation would replace whether its cluster can take this release. */
import { createSocket } from "node:dgram"
import { once } from "node:events"
import { runningDaemon, socketPath } from "../../agent/host/run-dir.ts"
import { OvlError, asOvlError } from "../../base/errors.ts"
import { type Client, createClient } from "../../client/client.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { isPublicAddress } from "../../model/nodes/node-addresses.ts"
import type { NodeView, StatusView } from "../../model/nodes/node.ts"
import { TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import { checkUpgradePath } from "../../model/versions.ts"
import type { Finding } from "../add-hosts/health.ts"
import { listOf } from "../../base/name-list.ts"
import { restartWith } from "../../linux/host/installed-service.ts"

/** A host limits the rate of its ICMP errors to one in a second, so a probe is repeated after that time. */
const PORT_PROBE = { tries: 3, waitMs: 1_100 }

export interface UpgradeChoices {
  runDir: string
  /** Whether the new daemon has `--no-prefer-tunnel`, and whether it has `--no-fallback`. */
  acceptsClearText: boolean
  lacksFallback: boolean
}

/**
 * Returns the warnings. Nothing is checked while no daemon runs, as in an upgrade of all nodes at once, or if the daemon
 * does not answer. Errors, both conflicts: nodes_too_old, tunnel_missing.
 */
export async function checkUpgrade({ runDir, acceptsClearText, lacksFallback }: UpgradeChoices): Promise<Finding[]> {
  if (runningDaemon(runDir) === null) return []
  const client = createClient({ socket: socketPath(runDir) })
  const answers = await Promise.all([client.list("nodes"), client.status()]).catch(() => null)
  if (!answers) return []
  const [nodes, status] = answers
  checkUpgradePath(nodes, status.node.name)
  const peers = acceptsClearText ? [] : peersToEncrypt(nodes, status)
  if (peers.length === 0) return []
  return [...(await checkWireguard(client)), ...(await checkPorts(peers, status, lacksFallback))]
}

async function checkPorts(peers: readonly NodeView[], status: StatusView, lacksFallback: boolean): Promise<Finding[]> {
  const isOpen = await Promise.all(
    peers.map((peer) => (peer.tunnel ? isReached(peer, status) : isPortOpen(peer.address))),
  )
  const closed = peers.filter((_, at) => !isOpen[at]).map(({ name }) => name)
  if (closed.length === 0) return []
  const why = `UDP port ${TUNNEL_PORT} of ${listOf(closed)} seems closed`
  const hint = `allow UDP port ${TUNNEL_PORT} between all nodes, also in a provider's firewall`
  if (lacksFallback) throw refusal(`${why}, and this node has --no-fallback`, hint)
  return [{ message: `${why}: until it opens, traffic to there is slower, and needs a running server`, hint }]
}

/** Returns the nodes to which this node sends unencrypted VXLAN now, and no longer would. */
function peersToEncrypt(nodes: readonly NodeView[], { node, paths = [] }: StatusView): NodeView[] {
  const plain = new Set(paths.flatMap((path) => (path.kind === "vxlan" ? path.node : [])))
  return isPublicAddress(node.address) ? nodes.filter(({ name }) => plain.has(name)) : []
}

/**
 * Asks the nodes of each network for WireGuard, by a dry run that makes the network secure. Returns a warning for each
 * dry run that fails before every node has answered, as it does for a fixed MTU that the tunnel cannot carry.
 */
async function checkWireguard(client: Client): Promise<Finding[]> {
  const warnings: Finding[] = []
  for (const { name, tenant, secure } of await client.of("*").list("networks")) {
    if (secure) continue
    const tryChange = async (ofTenant: Client) => {
      const { networks } = await ofTenant.exportFile({ networks: [name] })
      const secured = { [name]: { ...networks?.[name], secure: true } }
      await ofTenant.applyFile({ name: "upgrade-check", networks: secured, adopt: true, dryRun: true })
    }
    const error = await tryChange(client.of(tenant)).then(() => null, asOvlError)
    if (error === null) continue
    const why = error.message.split(": ").at(-1)!
    if (error.code === "tunnel_missing") throw refusal(why, "install the package wireguard-go there")
    warnings.push({
      message: `network ${name} moves to the tunnel, and cannot be checked for that: ${why}`,
      hint: "run `ovl doctor` on its nodes, and install wireguard-go where WireGuard is missing",
    })
  }
  return warnings
}

/** Whether the tunnel that the peer has already is not known to lack a direct path. */
function isReached({ name }: NodeView, { tunnel }: StatusView): boolean {
  const peer = tunnel?.peers.find(({ node }) => node === name)
  return peer === undefined || (!peer.tls && ["direct", "idle"].includes(peer.path))
}

/** Whether a datagram reaches the port. Nothing listens there yet, so the host answers that with an ICMP error. */
async function isPortOpen(address: string): Promise<boolean> {
  await using socket = createSocket(familyOf(address) === 4 ? "udp4" : "udp6")
  socket.connect(TUNNEL_PORT, address)
  const isConnected = await once(socket, "connect").then(
    () => true,
    () => false,
  )
  for (let tries = 0; isConnected && tries < PORT_PROBE.tries; tries++) {
    socket.send("ovl")
    const [error] = await once(socket, "error", { signal: AbortSignal.timeout(PORT_PROBE.waitMs) }).catch(() => [])
    if (error?.code === "ECONNREFUSED") return true
  }
  return false
}

function refusal(why: string, remedy: string): OvlError {
  return new OvlError(
    "tunnel_missing",
    `cannot upgrade: traffic between public addresses needs WireGuard, but ${why}`,
    {
      hint: `nothing was replaced; ${remedy}, or accept clear text: ${restartWith("prefer-tunnel", "false")}`,
    },
  )
}
