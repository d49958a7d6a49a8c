/**
 * `bun streams.ts DATA_DIRECTORY COUNT NETWORK_ID`: follows a network on COUNT connections, distributed over the servers. Prints
 * `following` when all are connected. For each new endpoint it prints the workload's name, the number of followers that received
 * it, and the time of the last one in ms since 1970.
 */
import { loadIdentity } from "../../../src/agent/host/identity.ts"
import { raiseOpenFilesLimit } from "../../../src/linux/process/process.ts"
import { systemClock } from "../../../src/linux/runtime/system-clock.ts"
import type { ChangeBatch } from "../../../src/model/cluster-state.ts"
import { remoteCluster } from "../../../src/cluster/rpc/remote-cluster.ts"
import { connectTls } from "../../../src/transport/tls/connect-tls.ts"

const OPENED_AT_ONCE = 8

const [dataDir = "", wanted = "", network = ""] = process.argv.slice(2)
const identity = loadIdentity(dataDir)
if (identity === null) throw new Error(`${dataDir}: no identity`)
const { clusterId, recoveryEpoch, certPem, keyPem, caPem, servers } = identity
const count = Number(wanted)
const told = new Map<string, number>()
raiseOpenFilesLimit()

function take(batch: ChangeBatch): void {
  if (batch.snapshot) return
  for (const change of batch.changes) {
    if (change.type !== "endpoint" || change.value === null) continue
    const { workload } = change.value
    const heard = (told.get(workload) ?? 0) + 1
    told.set(workload, heard)
    if (heard === count) process.stdout.write(`${workload} ${heard} ${performance.timeOrigin + performance.now()}\n`)
  }
}

/** Resolves with the first batch. */
async function follow(number: number): Promise<void> {
  const connection = await connectTls({
    address: servers[number % servers.length]!,
    expect: { clusterId, recoveryEpoch },
    credentials: { cert: certPem, key: keyPem, ca: caPem },
  })
  await new Promise<void>((resolve) => {
    const cluster = remoteCluster({ connection: () => connection, clock: systemClock })
    const onBatch = (batch: ChangeBatch) => {
      take(batch)
      resolve()
    }
    const onEnd = (error: Error) => {
      process.stderr.write(`follower ${number}: ${error.message}\n`)
      process.exit(1)
    }
    cluster.follow(0, onBatch, onEnd, { networks: [network], fresh: [network] })
  })
}

for (let first = 0; first < count; first += OPENED_AT_ONCE) {
  const numbers = Array.from({ length: Math.min(OPENED_AT_ONCE, count - first) }, (_, offset) => first + offset)
  await Promise.all(numbers.map(follow))
}
process.stdout.write("following\n")
