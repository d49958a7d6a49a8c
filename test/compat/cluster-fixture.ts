/** Makes the data of a whole cluster by a given build, and gives it to the nodes of a test. */
import { spawnSync } from "node:child_process"
import { copyFileSync, existsSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { allVote, joinServer } from "../support/servers.ts"
import {
  CLIENT,
  createTokens,
  type Fixture,
  nodesOf,
  readCluster,
  REMOVED,
  SERVERS,
  writeEndpoints,
  writeKeys,
  writeLastingWorkload,
  writeNetworks,
} from "./cluster-data.ts"
import { fixturesOf } from "./fixtures.ts"
import type { Release } from "./released.ts"

const ARCHIVE = "cluster.tar.gz"
const DESCRIPTION = "cluster.json"
export const SNAPSHOT = "keys.snapshot"

/**
 * Writes the archive of all data directories, a description of what is in them, and a snapshot of the keys. The third
 * server is down while most of it is written, so that it must take it from the others' logs when the data are opened.
 */
export async function writeFixture(release: Release, program: string): Promise<void> {
  const folder = fixturesOf(release)
  const cluster = await TestCluster.start({ nodes: [...SERVERS, CLIENT, REMOVED], start: false })
  try {
    for (const node of cluster.nodes) node.program = [program]
    const [first, second, third] = nodesOf(cluster, SERVERS) as [TestNode, TestNode, TestNode]
    const [client, removed] = nodesOf(cluster, [CLIENT, REMOVED]) as [TestNode, TestNode]
    await first.serve({ extra: ["--kv-prefix", "swarm"] })
    for (const server of [second, third]) await joinServer(server, first)
    await allVote([first, second, third])
    for (const node of [client, removed]) await node.join(first)
    for (const { id } of first.json<{ id: string }[]>("token ls")) first.ovl(`token rm ${id}`)
    first.ovl("raft transfer s1")
    await third.stop()
    writeNetworks(first)
    writeEndpoints(client)
    if (release !== "0.1.0") writeLastingWorkload(client)
    const sessions = await writeKeys(first)
    const tokens = createTokens(first)
    first.ovl(`node rm ${REMOVED}`)
    const snapshot = join(cluster.scratch, SNAPSHOT)
    first.ovl(`snapshot save ${snapshot}`)
    if (release !== "0.1.0") await saveBackup(first, folder)
    const fixture: Fixture = { cluster: await readCluster(first), tokens, sessions }
    for (const node of [removed, second, first]) await node.stop()
    // Remembered by the client until a server answers.
    client.ovl("rm --force both")
    await client.stop()
    copyFileSync(snapshot, join(folder, SNAPSHOT))
    archiveCluster(cluster, fixture, folder)
  } finally {
    await cluster.close()
  }
}

/** Saves a backup into the folder, and beside it the key that opens it. */
export async function saveBackup(server: TestNode, folder: string): Promise<void> {
  const identity = await generateIdentity()
  const { file, key } = backupIn(folder)
  rmSync(file, { force: true })
  writeFileSync(key, identity, { mode: 0o600 })
  server.ovl(["backup", "save", file, "--recipient", await identityToRecipient(identity)])
}

function backupIn(folder: string): { file: string; key: string } {
  return { file: join(folder, "backup.age"), key: join(folder, "backup.key") }
}

/** The options of `serve` that restore the backup in the folder. */
export function restoreOptions(folder: string): string[] {
  const { file, key } = backupIn(folder)
  return ["--restore", file, "--passphrase-file", key]
}

/**
 * Starts a new machine as the first server, from the backup in the folder. Call when the servers have stopped.
 * `prepare` sets the machine up before its daemon starts.
 */
export async function restoreBackup(
  cluster: TestCluster,
  folder: string,
  prepare?: (node: TestNode) => void,
): Promise<TestNode> {
  const fresh = await cluster.addNode(`fresh-${cluster.nodes.length}`)
  prepare?.(fresh)
  await fresh.launch(["serve", ...restoreOptions(folder), "--name", SERVERS[0]!, "--advertise", fresh.address])
  return fresh
}

/** Writes the data directories of the stopped nodes into the folder, with a description of what is in them. */
export function archiveCluster(cluster: TestCluster, description: object, folder: string): void {
  writeFileSync(join(folder, DESCRIPTION), `${JSON.stringify(description, null, 1)}\n`)
  const archive = join(folder, ARCHIVE)
  const directories = cluster.nodes.filter(({ dataDir }) => existsSync(dataDir)).map(({ name }) => `${name}/data`)
  tar(["-c", "--sparse", "-I", "gzip -9", "-f", archive, "-C", cluster.scratch, ...directories])
  console.log(`${ARCHIVE}: ${Math.round(statSync(archive).size / 1024)} kB`)
}

/** Gives each node of the cluster its data directory, and returns what must be in them. */
export function openFixture<Description = Fixture>(folder: string, cluster: TestCluster): Description {
  tar(["-x", "-z", "-f", join(folder, ARCHIVE), "-C", cluster.scratch])
  return JSON.parse(readFileSync(join(folder, DESCRIPTION), "utf8")) as Description
}

function tar(args: string[]): void {
  const done = spawnSync("tar", args, { encoding: "utf8" })
  if (done.status !== 0) throw new Error(`tar ${args.join(" ")}: ${done.stderr}`)
}
