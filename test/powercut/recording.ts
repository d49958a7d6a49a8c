/**
 * Runs real daemons under load with the recorder (journal.c) preloaded: one server, or two voters, where every answered write
 * must be on both disks. All daemons write one journal.
 */
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { type StartOptions, TestCluster, type TestNode } from "../support/cluster.ts"
import type { RaftView } from "../../src/model/store/raft.ts"
import { eachFile, type StoreFiles } from "./data-directory.ts"
import { isWithinCall, type JournalEvent, readJournal, InvalidRecording } from "./journal.ts"
import { type History, Load } from "./load.ts"
import { backOff, becomesTrue, holdFault } from "../support/wait.ts"

/** `late` and `never` are faults of the disk; `missing` is one of the program (missing-flush.ts). */
export type Flush = "honest" | "late" | "never" | "missing"

export interface RecordingOptions {
  seed: number
  servers: 1 | 2
  clients: number
  /** Per client: a third on one server, a third while the second one joins, and the rest. */
  operations: number
  /** Whether the first server is killed (-9) and restarted in between, and later stopped and restarted. */
  restart: boolean
  /** All but `honest` are faults that must be detected. */
  flush: Flush
}

export interface RecordedMember {
  nodeId: string
  /** It has been a voter since every client's operation of this number; 0 for the first server. */
  votesAfter: number
  /** The final files. */
  files: StoreFiles
}

export interface Recording {
  events: JournalEvent[]
  history: History
  operations: number
  /** By the number in the journal. */
  members: Map<number, RecordedMember>
}

const SETTLE_MS = 20_000
const POLL_MS = 50
const KILL_ATTEMPTS = 50
const KILL_PAUSE_MS = 20

/** Throws `InvalidRecording` if the journal cannot be judged, and any error of daemons and load. */
export async function record(options: RecordingOptions): Promise<Recording> {
  const names = ["alpha", "beta"].slice(0, options.servers)
  const cluster = await TestCluster.start({ nodes: names, start: false })
  try {
    return await recordOn(cluster, options)
  } finally {
    await cluster.close()
  }
}

async function recordOn(cluster: TestCluster, options: RecordingOptions): Promise<Recording> {
  const journal = join(cluster.scratch, "journal")
  const library = compileRecorder(cluster.scratch)
  const preload = (node: TestNode): StartOptions => ({
    env: {
      LD_PRELOAD: library,
      POWERCUT_JOURNAL: journal,
      POWERCUT_STORE: join(node.dataDir, "store"),
      POWERCUT_MEMBER: `${cluster.nodes.indexOf(node) + 1}`,
      POWERCUT_FLUSH: options.flush,
    },
  })
  const [first, second] = cluster.nodes as [TestNode, TestNode | undefined]
  if (options.flush === "missing") first.program = [process.execPath, join(import.meta.dir, "missing-flush.ts")]
  const load = new Load(options.clients, options.seed)
  const third = Math.ceil(options.operations / 3)
  const run = (count = third): Promise<void> => load.run(first.machine.file("/run/ovl/ovl.sock"), count)
  const resume = async (): Promise<void> => {
    await first.resume(preload(first))
    if (second !== undefined) await bothVote(first)
  }
  await first.serve(preload(first))
  await run()
  // The second server gets the state and then the log while both grow.
  await Promise.all([run(), second === undefined ? null : joinAsVoter(second, first, preload(second))])
  if (options.restart) {
    await killBetweenCalls(first, () => readJournal(readFileSync(journal)))
    await resume()
  }
  await run(Math.ceil(third / 2))
  if (options.restart) await first.stop().then(resume)
  await run(Math.floor(third / 2))
  // The follower first, so that no election starts.
  for (const node of cluster.nodes.toReversed()) await node.stop()
  const members = cluster.nodes.map((node, i) => [i + 1, memberOf(node, i === 0 ? 0 : 2 * third)] as const)
  const { history, operations } = load
  return { events: readJournal(readFileSync(journal)), history, operations, members: new Map(members) }
}

/** Kills the daemon between two recorded calls: the outcome of an unfinished call would be unknown. */
async function killBetweenCalls(node: TestNode, journal: () => JournalEvent[]): Promise<void> {
  for (let attempt = 0; attempt < KILL_ATTEMPTS; attempt++) {
    node.daemon!.signal("SIGSTOP")
    await holdFault(KILL_PAUSE_MS)
    const isBetween = !isWithinCall(journal(), 1)
    if (isBetween) node.daemon!.signal("SIGKILL")
    // Also after the kill, as SIGSTOP has stopped `nsenter` too.
    node.daemon!.signal("SIGCONT")
    if (isBetween) return void (await node.stop())
    await backOff(KILL_PAUSE_MS)
  }
  throw new InvalidRecording("the daemon was always within a call")
}

export function compileRecorder(dir: string): string {
  const library = join(dir, "journal.so")
  const source = join(import.meta.dir, "journal.c")
  const compiled = Bun.spawnSync(["tcc", "-Wall", "-Werror", "-nostdlib", "-shared", "-o", library, source])
  if (compiled.exitCode !== 0) throw new Error(`the recorder does not compile: ${compiled.stderr.toString()}`)
  return library
}

async function joinAsVoter(node: TestNode, server: TestNode, options: StartOptions): Promise<void> {
  const token = server.ovl("token create --role server")
  const words = ["join", server.address, "--server", "--token", token]
  await node.launch([...words, "--name", node.name, "--advertise", node.address], options)
  await bothVote(server)
}

/** With two voters every commit needs both. */
async function bothVote(server: TestNode): Promise<void> {
  let output = ""
  const hasTwoVoters = () => {
    const done = server.try("raft ls --json")
    output = `${done.stdout} ${done.stderr}`
    const roles = done.status === 0 ? (JSON.parse(done.stdout) as RaftView).servers.map(({ role }) => role) : []
    return roles.sort().join() === "leader,voter"
  }
  if (!(await becomesTrue(hasTwoVoters, SETTLE_MS, POLL_MS))) throw new Error(`two voters expected: ${output}`)
}

function memberOf(node: TestNode, votesAfter: number): RecordedMember {
  const { nodeId } = JSON.parse(readFileSync(join(node.dataDir, "node.json"), "utf8")) as { nodeId: string }
  return { nodeId, votesAfter, files: eachFile((file) => readFileSync(join(node.dataDir, "store", file))) }
}
