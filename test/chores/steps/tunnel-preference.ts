/** A node begins and ceases to prefer the tunnel while its workloads run: docs/topics/encryption.md. */
import type { TestNode } from "../../support/cluster.ts"
import { until } from "../../support/wait.ts"
import type { Chore } from "../chore.ts"
import { allRun, isReady, members } from "../model.ts"
import { restart } from "./hosts.ts"

/** Returns the names of the nodes to which the node's path has this kind. */
function peersBy(node: TestNode, wanted: string): string[] {
  return (node.status().paths ?? []).flatMap(({ node: name, kind }) => (kind === wanted ? name : []))
}

function untilPaths(node: TestNode, peers: readonly string[], kind: string): Promise<void> {
  return until(
    () => peers.every((name) => peersBy(node, kind).includes(name)),
    () => `${node.name} reaches ${peers.join(", ")} by ${kind}: ${node.try("status").stdout}`,
  )
}

/** The step ends without the preference, so the model sees only two restarts of the daemon. */
const switchPreference: Chore = {
  command: "switch-preference",
  weight: 1.5,
  possible: ({ model, host }) =>
    isReady(model, host) && allRun(model) && members(model).length > 1 && model.fault === null,
  apply(situation) {
    restart.apply!(situation)
    restart.apply!(situation)
  },
  isAsynchronous: true,
  async perform(site, { host }) {
    const node = site.node(host.name)
    const plainPeers = peersBy(node, "vxlan")
    await site.stopDaemon(host.name, "SIGTERM")
    await node.resume({ extra: ["--prefer-tunnel"] })
    await untilPaths(node, plainPeers, "wireguard")
    await site.stopDaemon(host.name, "SIGTERM")
    await site.startDaemon(host.name)
    await untilPaths(node, plainPeers, "vxlan")
  },
}

export const TUNNEL_PREFERENCE_CHORES = [switchPreference]
