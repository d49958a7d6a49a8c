/** Runs the steps on a real client with the recorder preloaded, and with a disk that fails during each step if asked. */
import { existsSync, readFileSync, statSync } from "node:fs"
import { constants } from "node:os"
import { join } from "node:path"
import type { TestCluster, TestNode } from "../../support/cluster.ts"
import { Outside } from "../../support/outside.ts"
import { until } from "../../support/wait.ts"
import { type NodeEvent, readNodeJournal } from "../journal.ts"
import { readTree, type Tree } from "./directory-disk.ts"
import { Scene } from "./scene.ts"
import { PREPARATION, type Step } from "./steps.ts"

export interface DiskFault {
  error: "EIO" | "ENOSPC" | "EROFS"
  /** Returns how many calls of a step succeed before the disk fails. */
  after: (step: Step) => number
}

/** One execution of a step's command. Positions count the events that had happened. */
export interface Attempt {
  step: Step
  begun: number
  ended: number
  /** False if the command has failed, or has warned that the change is not confirmed or not saved. */
  isConfirmed: boolean
}

export interface ClientRecording {
  initial: Tree
  final: Tree
  events: NodeEvent[]
  attempts: Attempt[]
}

export interface RecordingOptions {
  fault: DiskFault | undefined
  /** The program of the client's recorded daemon, if it is not the executable. */
  program: readonly string[] | undefined
}

const UNCONFIRMED = /not confirmed|lack the change|is not saved/
const COMMAND_SECONDS = 60
/** Some commands wait until the disk works again, and are interrupted after this time. */
const FAILING_COMMAND_SECONDS = 8

/** Records the steps on the nodes `server` and `client`, whose daemons are stopped afterwards. */
export async function record(
  cluster: TestCluster,
  steps: readonly Step[],
  { fault, program }: RecordingOptions,
): Promise<ClientRecording> {
  const scene = new Scene(cluster)
  const { server, client } = scene
  await Outside.start(cluster)
  await server.serve(scene.recorded(server))
  await client.join(server)
  const prepared = await shell(client, PREPARATION.join(" &&\n"), COMMAND_SECONDS)
  if (prepared.status !== 0) throw new Error(`the preparation has failed: ${prepared.stderr}`)
  await client.stop()
  const initial = readTree(client.dataDir)
  client.program = program ?? server.program
  await client.resume(scene.recorded(client))
  client.program = server.program
  await scene.awaitServer()
  const attempts: Attempt[] = []
  const hasCopy = () => existsSync(join(client.dataDir, "catalog.json"))
  try {
    for (const step of steps) {
      attempts.push(...(await run(scene, step, fault)))
      const isClient = !attempts.some((each) => "the node is a client" in each.step.sets)
      if (isClient) await until(hasCopy, "the client has saved its cluster state")
    }
  } finally {
    await scene.stopDocker()
  }
  await client.stop()
  await server.stop()
  return { initial, final: readTree(client.dataDir), ...withPositions(readFileSync(scene.journal), attempts) }
}

/** Runs a step. Its attempts have the journal's size in bytes in place of positions. */
async function run(scene: Scene, step: Step, fault?: DiskFault): Promise<Attempt[]> {
  const attempts: Attempt[] = []
  let begun = statSync(scene.journal).size
  const attempt = async (seconds: number) => {
    const result = await shell(step.onServer ? scene.server : scene.client, step.command, seconds)
    const ended = statSync(scene.journal).size
    attempts.push({ step, begun, ended, isConfirmed: result.status === 0 && !UNCONFIRMED.test(result.stderr) })
    begun = ended
    return result
  }
  await step.before?.(scene)
  if (fault) scene.setFault(constants.errno[fault.error], fault.after(step))
  const { status, stderr } = await attempt(fault ? FAILING_COMMAND_SECONDS : COMMAND_SECONDS)
  if (!fault && !attempts[0]!.isConfirmed) throw new Error(`${step.command}: status ${status}: ${stderr}`)
  if (fault) scene.setFault(0, 0)
  // An operator repeats a refused command once the disk works again.
  if (status !== 0) await attempt(FAILING_COMMAND_SECONDS)
  await step.after?.(scene)
  return attempts
}

function shell({ machine, program }: TestNode, line: string, seconds: number) {
  const script = `ovl() { $OVL "$@"; }\n${line}`
  return machine.start(["timeout", `${seconds}`, "sh", "-c", script], { env: { OVL: program.join(" ") } }).ended
}

function withPositions(journal: Uint8Array, attempts: Attempt[]): Pick<ClientRecording, "events" | "attempts"> {
  const events = readNodeJournal(journal)
  const positionAt = (size: number) => readNodeJournal(journal.subarray(0, size)).length
  const positioned = attempts.map((attempt) => {
    const begun = positionAt(attempt.begun)
    // A command ends some time after its last answer, and a write in between is too late.
    const answer = events.slice(0, positionAt(attempt.ended)).findLastIndex(({ kind }) => kind === "answer")
    return { ...attempt, begun, ended: Math.max(begun, answer + 1) }
  })
  return { events, attempts: positioned }
}
