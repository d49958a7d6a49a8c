/** Two hosts with Docker, the outside, and a name server of the LAN. The walks of one run share them. */
import { TestCluster } from "../support/cluster.ts"
import { startResolver } from "../support/dns.ts"
import { DockerHost } from "../support/docker-host.ts"
import { NAS, Outside } from "../support/outside.ts"
import { LAN_ZONE } from "./application.ts"

export interface Site extends AsyncDisposable {
  /** The first engine is on the server. */
  engines: [DockerHost, DockerHost]
}

export async function startSite(): Promise<Site> {
  const cluster = await TestCluster.start({ nodes: ["h1", "h2"], start: false })
  const engines: Site["engines"] = [new DockerHost(cluster.node("h1")), new DockerHost(cluster.node("h2"))]
  const close = async () => {
    await Promise.allSettled(engines.map((engine) => engine.close()))
    await cluster.close()
  }
  try {
    await Outside.start(cluster)
    await startResolver(cluster.outside, cluster.scratch, NAS, LAN_ZONE)
    const [{ node: server }, { node: client }] = engines
    await Promise.all([server.serve().then(() => client.join(server)), ...engines.map((engine) => engine.start())])
    for (const engine of engines) engine.importImage()
    return { engines, [Symbol.asyncDispose]: close }
  } catch (error) {
    await close()
    throw error
  }
}
