/** What grows in a cluster, and how it is filled. */
import type { TestCluster, TestNode } from "../../test/support/cluster.ts"
import type { DockerHost } from "../../test/support/docker-host.ts"
import { inParallel } from "../../test/support/in-parallel.ts"
import { WORKLOAD_ALIASES_MAX } from "../../src/model/workloads/workload.ts"
import { clientOf } from "../nodes.ts"
import { crowd } from "../scale/join.ts"
import { names } from "../scale/load.ts"

/** Two nodes with the network `red`. The commands run on `one`, the server. */
export interface Site {
  cluster: TestCluster
  one: TestNode
  two: TestNode
  /** The engine on `one`, if the dimension asks for it. */
  engine?: DockerHost
}

export interface Dimension {
  /** Follows a number: "100 networks on each host". */
  what: string
  usual: number
  isSecure?: boolean
  hasDocker?: boolean
  fill: (site: Site, count: number) => Promise<unknown>
}

const AT_ONCE = 8
const PEERS_PER_NODE = 20

function attachAll(node: TestNode, all: string[], more: (name: string) => object = () => ({})): Promise<unknown> {
  const client = clientOf(node)
  const attaches = all.map((name) => () => client.run({ networks: ["red"], name, detach: true, ...more(name) }))
  return inParallel(attaches, AT_ONCE)
}

export const DIMENSIONS: Record<string, Dimension> = {
  networks: {
    what: "networks on each host",
    usual: 20,
    async fill({ one, two }, count) {
      for (const [n, name] of names("net", count).entries())
        await clientOf(one).create("networks", { name, subnets: [{ subnet: `10.100.${n}.0/24` }] })
      for (const node of [one, two])
        await attachAll(node, names(`${node.name}-net`, count), (name) => ({ networks: [name.split("-")[1]] }))
    },
  },
  endpoints: {
    what: "endpoints of the network on the host",
    usual: 90,
    fill: ({ one }, count) => attachAll(one, names("w", count)),
  },
  peers: {
    what: `endpoints of the network on other nodes, ${PEERS_PER_NODE} on each (simulated)`,
    usual: 400,
    fill: ({ one }, count) => crowd(one, one.network("red").id, count / PEERS_PER_NODE, PEERS_PER_NODE),
  },
  aliases: {
    what: "aliases in the network",
    usual: 10 * WORKLOAD_ALIASES_MAX,
    fill: ({ two }, count) =>
      attachAll(two, names("w", count / WORKLOAD_ALIASES_MAX), (name) => ({
        aliases: names(`${name}-`, WORKLOAD_ALIASES_MAX),
      })),
  },
  secure: {
    what: "further nodes on a secure network",
    // Each node is a daemon and a wireguard-go on this machine. Twenty saturate two cores, and so slow down both clusters.
    usual: 1,
    isSecure: true,
    async fill({ cluster, one }, count) {
      for (const name of names("peer", count)) {
        const node = await cluster.addNode(name)
        await node.join(one)
        await attachAll(node, [`on-${name}`])
      }
    },
  },
  containers: {
    what: "Docker containers on the host",
    usual: 10,
    hasDocker: true,
    async fill({ engine }, count) {
      await engine!.hasNetwork("red")
      for (const name of names("c", count)) engine!.run(name, "--network red")
    },
  },
}
