/** After `ovl down --all`, every host is as it was before the walk. */
import type { Site } from "../site.ts"
import type { Step } from "../step.ts"
import { differences, type Problem } from "./check.ts"

/** The namespaces of `ip netns add` are the operator's. A test host starts with /run/netns, which ovl removes if it is empty. */
const TIDY = "mkdir -p /run/netns; cd /run/netns; for name in n[0-9]; do [ ! -e $name ] || ip netns del $name; done"

export function inventories(site: Site): Map<string, string[]> {
  return new Map(site.cluster.nodes.map(({ name }) => [name, site.inventory(name)]))
}

/** Ends the cluster. */
export async function leftovers(site: Site, before: Map<string, string[]>, steps: readonly Step[]): Promise<Problem[]> {
  const problems: Problem[] = []
  for (const [host, expected] of before) {
    if (!site.isPowered(host)) await site.powerOn(host)
    const node = site.node(host)
    const { status, stderr } = node.try("down --all")
    if (status !== 0) problems.push({ kind: "exit status", text: `${host}: ovl down --all: ${status}: ${stderr}` })
    node.machine.sh(TIDY)
    // That command makes the directory a mount point.
    const hasAdded = steps.some(({ line }) => line.startsWith(`${host}: ip netns add`))
    const found = site.inventory(host).filter((line) => !(hasAdded && line.startsWith("/netns /run/netns ")))
    problems.push(...differences("leftovers", host, expected, found))
  }
  return problems
}
