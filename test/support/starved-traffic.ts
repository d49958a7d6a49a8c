/** Checks that traffic which passes a starved node while its daemon is stopped also passes while the daemon runs. */
import type { Background, TestHost } from "./host.ts"
import type { EndShortage } from "./shortages.ts"
import { eventually, pace } from "./wait.ts"

export const STARVED_NETWORK = "starved"
/** Probes have judged a path, a member and a router by then. */
export const STARVED_MS = 22_000
const SETTLE_MS = 60_000
/** No other test uses this subnet beside a starved node. */
const PREFIX = "10.65.97"
const ROLES = ["near", "far"] as const
/** Each workload is called directly and by its service. */
const FLOWS = ROLES.length * 2

export interface TrafficNode {
  machine: TestHost
  program: readonly string[]
}

interface Flow {
  text: string
  connects(): Promise<boolean>
}

/** Each of two nodes has a workload, which connects to the other one, directly and by the address of its service. */
export class StarvedTraffic {
  readonly #flows: Flow[] = []

  private constructor(private readonly nodes: readonly [TrafficNode, TrafficNode]) {}

  static async start(near: TrafficNode, far: TrafficNode): Promise<StarvedTraffic> {
    const traffic = new StarvedTraffic([near, far])
    await ovl(near, `network create ${STARVED_NETWORK} --subnet ${PREFIX}.0/24`)
    for (const [at, name] of ROLES.entries()) await traffic.#serve(at, name)
    await eventually("all traffic passes", async () => (await passing(traffic.#flows)).length === FLOWS, SETTLE_MS)
    return traffic
  }

  async #serve(at: number, name: string): Promise<void> {
    const server = this.nodes[at]!
    const network = `--network ${STARVED_NETWORK}`
    await untilOvl(server, `network inspect ${STARVED_NETWORK}`)
    await ovl(server, `run -d ${network} --name ${name} --ip ${PREFIX}.${10 + at} -- busybox httpd -f -p 80`)
    await ovl(server, `service create to-${name} ${network} --select ${name} --port 80 --vip ${PREFIX}.${20 + at}`)
    const client = `ip netns exec ovl-${ROLES[1 - at]} busybox nc -w 2`
    for (const [text, host] of [
      [name, 10 + at],
      [`the service of ${name}`, 20 + at],
    ] as const) {
      const connect = () => this.nodes[1 - at]!.machine.start(`${client} ${PREFIX}.${host} 80 -e true`.split(" "))
      this.#flows.push({ text, connects: async () => (await connect().ended).status === 0 })
    }
  }

  /**
   * Starves the near node, whose daemon is `daemon`. Returns the flows that have passed while that was stopped, and those
   * of them that were cut while it ran.
   */
  async during(daemon: Background, starve: () => Promise<EndShortage>): Promise<{ watched: string[]; cut: string[] }> {
    // The stop comes first, because a process that waits for a frozen disk cannot stop.
    daemon.signal("SIGSTOP")
    const endShortage = await starve().catch((error) => {
      daemon.signal("SIGCONT")
      throw error
    })
    try {
      // A full table of tracked connections admits a connection now and then.
      const watched = await passing(this.#flows)
        .then(passing)
        .then(passing)
        .finally(() => daemon.signal("SIGCONT"))
      const cut = new Set<string>()
      for (const end = performance.now() + STARVED_MS; performance.now() < end; await pace(500))
        for (const { text, connects } of watched) if (!(await connects()) && !(await connects())) cut.add(text)
      return { watched: watched.map(({ text }) => text), cut: [...cut] }
    } finally {
      await endShortage()
    }
  }

  /** Removes the workloads and their network. The starved node may need a moment to find a server again. */
  async remove(): Promise<void> {
    for (const [at, name] of ROLES.entries()) {
      await untilOvl(this.nodes[at]!, `service rm to-${name}`)
      await untilOvl(this.nodes[at]!, `rm --force ${name}`)
    }
    await untilOvl(this.nodes[0], `network rm ${STARVED_NETWORK} --force`)
  }
}

async function passing(flows: readonly Flow[]): Promise<Flow[]> {
  const results = await Promise.all(flows.map(({ connects }) => connects()))
  return flows.filter((_, at) => results[at])
}

const attempt = ({ machine, program }: TrafficNode, line: string) =>
  machine.start([...program, ...line.split(" ")]).ended

async function ovl(node: TrafficNode, line: string): Promise<void> {
  const { status, stderr } = await attempt(node, line)
  if (status !== 0) throw new Error(`${node.machine.name}: ovl ${line}: status ${status}: ${stderr}`)
}

function untilOvl(node: TrafficNode, line: string): Promise<void> {
  // A removal whose outcome was unknown finds nothing at its next attempt.
  const statuses = line.includes("rm ") ? [0, 3] : [0]
  return eventually(`ovl ${line} works`, async () => statuses.includes((await attempt(node, line)).status), SETTLE_MS)
}
