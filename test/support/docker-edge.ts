/** One node with a real Docker engine, and the outside beyond it. */
import { TestCluster, type TestNode } from "./cluster.ts"
import { ConfinedDocker, type Confinement } from "./confined-docker.ts"
import { DockerHost, type DockerRelease } from "./docker-host.ts"
import type { Zone } from "./dns.ts"
import { Outside, type Place, WATCHED } from "./outside.ts"

interface EdgeOptions {
  release?: DockerRelease
  names?: Zone
  confinement?: Confinement
}

/** A container's network and name server, for the host's programs. */
export function inContainer(engine: DockerHost, container: string): Place {
  const { State, ResolvConfPath } = engine.get<{ State: { Pid: number }; ResolvConfPath: string }>(
    `/containers/${container}/json`,
  )!
  const withResolver = `mount --bind ${ResolvConfPath} /etc/resolv.conf && exec "$@"`
  const prefix = ["nsenter", "-n", "-t", String(State.Pid), "unshare", "-m", "sh", "-c", withResolver, "sh"]
  return { machine: engine.node.machine, prefix }
}

export class DockerEdge {
  readonly node: TestNode

  private constructor(
    readonly cluster: TestCluster,
    readonly outside: Outside,
    readonly engine: DockerHost,
  ) {
    this.node = engine.node
  }

  static async start({ release, names, confinement }: EdgeOptions = {}): Promise<DockerEdge> {
    const cluster = await TestCluster.start({ nodes: ["host-1"], start: false })
    const node = cluster.node("host-1")
    const engine = confinement ? new ConfinedDocker(node, confinement, release) : new DockerHost(node, release)
    const edge = new DockerEdge(cluster, await Outside.start(cluster, names), engine)
    try {
      await Promise.all([edge.node.serve(), edge.engine.start()])
      edge.engine.importImage()
      return edge
    } catch (error) {
      await edge.close()
      throw error
    }
  }

  async createNetwork(name: string, options = ""): Promise<void> {
    this.node.ovl(`network create ${name} ${options}`.trim())
    await this.engine.hasNetwork(name)
  }

  /** Starts a container that pings `WATCHED` from its first moment to its last. */
  async runSender(name: string, options: string): Promise<void> {
    this.engine.docker(`run -d --stop-signal KILL --name ${name} ${options} busybox ping -q -i 0.05 ${WATCHED}`)
    await this.engine.endpoint(name)
  }

  inside(container: string): Place {
    return inContainer(this.engine, container)
  }

  /** The messages of the node's problems with this code. */
  problems(code: string): string[] {
    return this.node.status().problems.flatMap((each) => (each.code === code ? each.message : []))
  }

  async close(): Promise<void> {
    await this.engine.close().finally(() => this.cluster.close())
  }
}
