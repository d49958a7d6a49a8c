/** One ovl server on a test machine, reached over loopback, and optionally etcd beside it with its data on the same disk. */
import { statfsSync } from "node:fs"
import { loadavg } from "node:os"
import { join, resolve } from "node:path"
import { type TestNode, withCluster } from "../../test/support/cluster.ts"
import { until } from "../../test/support/wait.ts"
import type { Context, Row } from "../benchmark.ts"

export const OVL_PORT = 8500
export const ETCD_PORT = 2379
const ETCD_PEER_PORT = 2380
const ETCD_READY_MS = 15_000
const PROGRAM_TIMEOUT_MS = 120_000
/** statfs(2). */
const TMPFS_MAGIC = 0x01021994

export interface Measured {
  node: TestNode
  /** A directory on the disk that all stores use. */
  scratch: string
}

/** Runs `use` on a new store. Prints the load average before. */
export async function withStore(
  context: Context,
  options: { etcd: boolean },
  use: (measured: Measured) => Promise<Row[]>,
): Promise<Row[]> {
  const [load = 0] = loadavg()
  context.say(`bench:   load average ${load.toFixed(2)} before it`)
  return withCluster({ nodes: ["ovl"] }, async (cluster) => {
    if (statfsSync(cluster.scratch).type === TMPFS_MAGIC)
      throw new Error(`${cluster.scratch} is memory and no disk: set TMPDIR to a directory on a disk`)
    const measured = { node: cluster.node("ovl"), scratch: cluster.scratch }
    if (options.etcd) await startEtcd(measured)
    return use(measured)
  })
}

/** Every write is durable before it is acknowledged, which is the default. */
async function startEtcd({ node: { machine }, scratch }: Measured): Promise<void> {
  const client = `http://127.0.0.1:${ETCD_PORT}`
  const peer = `http://127.0.0.1:${ETCD_PEER_PORT}`
  const etcd = machine.start([
    ...["etcd", "--name", "etcd", "--data-dir", join(scratch, "etcd"), "--log-level", "error"],
    ...["--listen-client-urls", client, "--advertise-client-urls", client],
    ...["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", `etcd=${peer}`],
  ])
  const healthy = () => {
    if (!etcd.running) throw new Error(`etcd ended: ${etcd.stderr.trim()}`)
    return machine.try(["curl", "-sf", `${client}/health`]).stdout.includes("true")
  }
  await until(healthy, "etcd is healthy", ETCD_READY_MS)
}

/** Runs one of `programs/` on the machine, and returns the JSON that it printed. */
export function runProgram<T>(measured: Measured, name: string, ...args: (string | number)[]): Promise<T> {
  return runProgramWithin(PROGRAM_TIMEOUT_MS, measured, name, ...args)
}

/** As `runProgram`, with another timeout. */
export async function runProgramWithin<T>(
  timeoutMs: number,
  { node }: Measured,
  name: string,
  ...args: (string | number)[]
): Promise<T> {
  const path = resolve(import.meta.dir, "programs", `${name}.ts`)
  const program = node.machine.start([process.execPath, path, ...args.map(String)])
  const watchdog = setTimeout(() => program.signal("SIGKILL"), timeoutMs)
  const { status, stdout, stderr } = await program.ended
  clearTimeout(watchdog)
  if (status !== 0) throw new Error(`${name}: status ${status}: ${stderr.trim()}`)
  return JSON.parse(stdout) as T
}
