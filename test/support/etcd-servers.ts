/** Test clusters whose servers keep the store in etcd, which runs on the outside host. */
import { OUTSIDE_UNDERLAY, TestCluster, type TestNode } from "./cluster.ts"
import { TestEtcd, type TestEtcdOptions } from "./etcd.ts"
import type { CommandResult } from "./host.ts"
import { until } from "./wait.ts"

export const ETCD_ADDRESS = `${OUTSIDE_UNDERLAY}:2379`
export const storeAt = (prefix: string) => ["--store", `etcd://${ETCD_ADDRESS}${prefix}`]

export interface EtcdSite extends AsyncDisposable {
  cluster: TestCluster
  etcd: TestEtcd
}

/** Starts the hosts and etcd, but no daemon. */
export async function startEtcdSite(nodes: string[], options: TestEtcdOptions = {}): Promise<EtcdSite> {
  const cluster = await TestCluster.start({ nodes, start: false })
  const members = [{ host: cluster.outside, address: OUTSIDE_UNDERLAY }]
  const etcd = await TestEtcd.start({ ...options, members }).catch((error) =>
    cluster.close().then(() => Promise.reject(error)),
  )
  return { cluster, etcd, [Symbol.asyncDispose]: () => etcd.close().finally(() => cluster.close()) }
}

/** The words of `join --server`, with a new token of `via`. */
export function joinWords(node: TestNode, via: TestNode, extra: string[] = []): string[] {
  const token = via.ovl("token create --role server --uses 1")
  return ["join", via.address, "--server", "--token", token, "--name", node.name, "--advertise", node.address, ...extra]
}

/** Exit status and error code of a command with `--json`, such as `4 store_differs`. */
export function refusal({ status, stderr }: CommandResult): string {
  return `${status} ${/"code": ?"(\w+)"/.exec(stderr.slice(stderr.indexOf('"error"')))?.[1] ?? stderr}`
}

export const problemsOf = (node: TestNode): string[] => node.status().problems.map(({ code }) => code)

export async function healthy(...nodes: TestNode[]): Promise<void> {
  for (const node of nodes)
    await until(
      () => node.status().health === "ok",
      () => `${node.name} is healthy: ${node.try("status").stdout}\n${node.daemon?.stderr.slice(-2_000)}`,
    )
}

export function reports(node: TestNode, code: string, timeoutMs?: number): Promise<void> {
  const what = () => `${node.name} reports ${code}: ${node.try("status").stdout}`
  return until(() => problemsOf(node).includes(code), what, timeoutMs)
}

/** Pings from a workload, or without one from the machine, until `stop`, which returns the number of lost requests. */
export function keepTalking(
  { machine }: Pick<TestNode, "machine">,
  workload: string | null,
  address: string,
): { stop(): Promise<number> } {
  const ping = machine.start(`${workload === null ? "" : `ip netns exec ovl-${workload} `}ping -i 0.05 ${address}`)
  const answers = () => new Set(Array.from(ping.stdout.matchAll(/bytes from .* icmp_seq=(\d+)/g), ([, n]) => Number(n)))
  return {
    async stop() {
      const before = answers().size
      await until(() => answers().size > before, `${workload ?? machine.name} still reaches ${address}`)
      ping.signal("SIGINT")
      await ping.ended
      return Math.max(...answers()) - answers().size
    },
  }
}
