/**
 * `bun follower.ts DATA_DIRECTORY [FIRST_SERVER]`: follows the cluster's change stream with the identity of that node. When a
 * connection breaks it continues at the next server from the last revision. Prints each batch as a line of JSON.
 */
import { loadIdentity } from "../../../src/agent/host/identity.ts"
import { systemClock } from "../../../src/linux/runtime/system-clock.ts"
import type { ChangeBatch } from "../../../src/model/cluster-state.ts"
import type { LogPosition } from "../../../src/model/store/log-position.ts"
import { remoteCluster } from "../../../src/cluster/rpc/remote-cluster.ts"
import { connectTls } from "../../../src/transport/tls/connect-tls.ts"
import type { FollowedBatch } from "../judge-streams.ts"
import { backOff } from "../../support/wait.ts"

const RETRY_MS = 50
const CONNECT_TIMEOUT_MS = 1_000

const [dataDir = "", first = "0"] = process.argv.slice(2)
const identity = loadIdentity(dataDir)
if (identity === null) throw new Error(`${dataDir}: no identity`)
const { clusterId, recoveryEpoch, certPem, keyPem, caPem, servers } = identity
let attempt = Number(first)
let revision = 0
let position: LogPosition | undefined

function print(batch: ChangeBatch): void {
  revision = batch.revision
  if (batch.opening || batch.position) position = batch.position
  const networks = batch.changes.filter((change) => change.type === "network")
  const followed: FollowedBatch = {
    revision,
    snapshot: batch.snapshot,
    networks: networks.map(({ id, value }) => ({ id, name: value?.name ?? null })),
  }
  process.stdout.write(`${JSON.stringify(followed)}\n`)
}

/** Resolves when the stream has ended. */
async function follow(): Promise<void> {
  const connection = await connectTls({
    address: servers[attempt++ % servers.length]!,
    expect: { clusterId, recoveryEpoch },
    credentials: { cert: certPem, key: keyPem, ca: caPem },
    timeoutMs: CONNECT_TIMEOUT_MS,
  })
  await new Promise<void>((resolve) => {
    const cluster = remoteCluster({ connection: () => connection, clock: systemClock })
    cluster.follow(revision, print, () => resolve(), undefined, position)
  })
  connection.close()
}

for (;;) {
  await follow().catch((error: Error) => process.stderr.write(`${error.message}\n`))
  await backOff(RETRY_MS)
}
