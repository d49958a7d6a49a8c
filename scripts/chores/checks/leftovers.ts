/** After `ovl down --all`, every host is as it was before the walk. */
import type { Site } from "../site.ts"
import { differences, type Problem } from "./check.ts"

export function inventories(site: Site): Map<string, string[]> {
  return new Map(site.cluster.nodes.map(({ name }) => [name, site.inventory(name)]))
}

/** Ends the cluster. The namespaces of `ip netns add` are the operator's to delete. */
export async function leftovers(site: Site, before: Map<string, string[]>): Promise<Problem[]> {
  const problems: Problem[] = []
  for (const [host, expected] of before) {
    if (!site.isPowered(host)) await site.powerOn(host)
    const node = site.node(host)
    const { status, stderr } = node.try("down --all")
    if (status !== 0) problems.push({ kind: "exit status", text: `${host}: ovl down --all: ${status}: ${stderr}` })
    node.machine.sh("for path in /run/netns/n[0-9]; do [ ! -e $path ] || ip netns del $(basename $path); done")
    // `ip netns add` has made the directory a mount point.
    const found = site.inventory(host).filter((line) => !line.startsWith("/netns /run/netns "))
    problems.push(...differences("leftovers", host, expected, found))
  }
  return problems
}
