/** The machines of a soak: three servers, a client with Docker, and a machine for labs. */
import { copyFileSync } from "node:fs"
import { join } from "node:path"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { DockerHost } from "../support/docker-host.ts"
import type { TestHost } from "../support/host.ts"
import { allVote, joinServer } from "../support/servers.ts"
import { outlast } from "../support/wait.ts"

/** The spare starts, and the rules of removed ports go after 2 s. */
const SETTLE_MS = 2_500

export interface SoakCluster extends AsyncDisposable {
  /** All nodes. Each has a workload `on-NODE` on the network `steady`. */
  nodes: TestNode[]
  servers: TestNode[]
  /** The only daemon that is restarted, because a restart hides a leak. */
  restarted: TestNode
  labHost: TestNode
  /** On the client node. It is not started yet, as it would copy every network of the histories. */
  docker: DockerHost
  /** A host without ovl, at OUTSIDE. */
  outside: TestHost
}

/**
 * Starts what is absent from time to time, so that every sample counts it: the workload `restarting`, and the spare
 * supervisor, which a node keeps for a minute after a `run`.
 */
export async function startIntermittent({ nodes }: SoakCluster): Promise<void> {
  for (const node of nodes) {
    // The removal of a named workload is a large entry of the Raft log, which would grow from the first sample on.
    const generatedName = node.ovl("run -d --network steady -- true")
    node.ovl(`rm --force ${generatedName}`)
  }
  nodes.at(-1)!.ovl("restart --grace 0s restarting")
  await outlast(SETTLE_MS)
}

export async function startSoakCluster(): Promise<SoakCluster> {
  const cluster = await TestCluster.start({ nodes: ["s1", "s2", "s3", "c1", "labs"], start: false })
  // A copy, which a build in the meantime does not change.
  const program = join(cluster.scratch, "ovl")
  copyFileSync(ovlCommand()[0]!, program)
  for (const node of cluster.nodes) node.program = [program]

  const first = cluster.node("s1")
  const client = cluster.node("c1")
  const labHost = cluster.node("labs")
  const servers = cluster.nodes.slice(0, 3)
  await first.serve()
  for (const server of servers.slice(1)) await joinServer(server, first)
  await allVote(servers)
  await client.join(first)

  const nodes = [...servers, client]
  first.ovl("network create steady --subnet 10.65.10.0/24")
  for (const node of nodes) node.ovl(`run -d --network steady --name on-${node.name}`)
  client.ovl("run -d --network steady --name restarting --restart always -- sleep 11")
  labHost.machine.run("mount -t tmpfs lib /var/lib")
  delete labHost.machine.env.OVL_DATA_DIR
  const docker = new DockerHost(client, "current")
  const close = async () => {
    await docker.close()
    await cluster.close()
  }
  const restarted = cluster.node("s3")
  const { outside } = cluster
  return { nodes, servers, restarted, labHost, docker, outside, [Symbol.asyncDispose]: close }
}
