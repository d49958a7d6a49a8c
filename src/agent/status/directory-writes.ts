/** Observes that the node can write to its data directory and its run directory, and warns before a disk is full. */
import { accessSync, constants, existsSync } from "node:fs"
import { open, rm } from "node:fs/promises"
import { dirname, join } from "node:path"
import { messageOf, tryOr } from "../../base/errors.ts"
import { shellWord } from "../../base/shell-word.ts"
import { dataDisk, testWrite, UNNAMED_FILE } from "../../linux/files/disk-thread.ts"
import { isErrno, isShortage } from "../../linux/errno.ts"
import { freeSpaceOf } from "../../linux/files/free-space.ts"
import { stalledPaths } from "../../linux/files/stalled-writes.ts"
import type { Observation } from "../../model/nodes/observation.ts"
import type { AgentContext } from "../components.ts"
import { DATA_FILES } from "../host/data-files.ts"
import { workloadsDir } from "../host/run-dir.ts"
import { Monitor, type ProbeResult } from "../observations/monitor.ts"
import { awaitAnswer } from "../observations/probe-timeout.ts"
import { spaceProblems } from "./host-problems.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

const IDLE_MS = 60_000
const WRITE_TIMEOUT_MS = 5_000

interface Fault {
  kind: "full" | "read_only" | "stalled" | "other"
  text: string
  hint: string
}

export interface DirectoryWritesOptions extends Pick<AgentContext, "runDir" | "dataDir" | "clock"> {
  /** Writes to a directory, and leaves nothing behind. Tests replace it. */
  write?: (directory: string) => Promise<void>
}

export class DirectoryWrites {
  readonly #dataDir: string
  readonly #data: ProbedDirectory
  readonly #run: ProbedDirectory

  constructor({ runDir, dataDir, clock, write }: DirectoryWritesOptions) {
    const identity = join(dataDir, DATA_FILES.identity.path)
    this.#dataDir = dataDir
    this.#data = new ProbedDirectory({
      clock,
      write: write ?? writeOnDiskThread,
      name: "data directory",
      path: dataDir,
      required: identity,
    })
    this.#run = new ProbedDirectory({
      clock,
      write: write ?? writeUnnamedFile,
      name: "run directory",
      path: workloadsDir(runDir),
    })
  }

  start(): void {
    this.suspect()
  }

  /** Call when a request for a change has failed through no fault of its sender. */
  suspect(): void {
    for (const { monitor } of [this.#data, this.#run]) monitor.suspect()
  }

  observations(): Observation[] {
    return [this.#data, this.#run].map(({ monitor }) => monitor.observation())
  }

  /**
   * Without the run directory no workload starts, which is an error. Without the data directory, traffic and most
   * changes go on, and a server's store has an observation of its own.
   */
  problems(): Problem[] {
    const run = this.#run.fault()
    const ofRun = run && {
      message: `no workload can be started or changed: ${run.text}`,
      hint: run.hint,
    }
    return [...(ofRun ? [newProblem("dir_unusable", ofRun)] : []), ...this.#dataProblems()]
  }

  close(): void {
    for (const { monitor } of [this.#data, this.#run]) monitor.close()
  }

  #dataProblems(): Problem[] {
    // An idle node would otherwise notice a disk that hangs only at its next idle probe.
    this.#data.monitor.suspect()
    const [stalled] = stalledPaths()
    const { failure } = dataDisk
    const refusal = this.#data.fault() ?? (failure && faultOf(failure.write.path, failure.error))
    const fault = stalled === undefined ? refusal : stallOf(stalled)
    const ofSpace = spaceProblemsOf(this.#dataDir)
    if (fault?.kind === "stalled")
      return [newProblem("disk_not_responding", { message: fault.text, hint: fault.hint }), ...ofSpace]
    // `ofSpace` reports a disk without free bytes, and ends at once when it has some.
    if (!fault || fault.kind === "full") return ofSpace
    const message = `this node cannot save its state, which a restart of the daemon and restart policies need: ${fault.text}`
    const code = fault.kind === "read_only" ? "data_read_only" : "data_unusable"
    return [newProblem(code, { message, hint: fault.hint }), ...ofSpace]
  }
}

interface ProbedDirectoryOptions extends Required<Pick<DirectoryWritesOptions, "clock" | "write">> {
  name: string
  path: string
  /** A file without which the directory is not the one that the daemon has started with. */
  required?: string
}

class ProbedDirectory {
  readonly monitor: Monitor
  #fault: Fault | null = null
  /** The write in progress. A later probe waits for the same write, so that a frozen disk holds only one thread. */
  #writing: Promise<Fault | null> | null = null

  constructor(private readonly options: ProbedDirectoryOptions) {
    const subject = { function: "store", subject: options.name } as const
    this.monitor = new Monitor({ clock: options.clock, subject, idleMs: IDLE_MS, probe: () => this.#probe() })
  }

  /** Returns why writes fail, or null. It asks for a probe if the directory does not look writable. */
  fault(): Fault | null {
    if (this.monitor.failure !== null) return this.#fault
    const { path, required = path } = this.options
    const looksWritable = tryOr(false, () => {
      accessSync(path, constants.W_OK)
      return existsSync(required) && !isFull(path)
    })
    if (!looksWritable) this.monitor.suspect()
    return null
  }

  async #probe(): Promise<ProbeResult> {
    const { clock, path } = this.options
    this.#writing ??= this.#write().finally(() => {
      this.#writing = null
    })
    const fault = await awaitAnswer(clock, WRITE_TIMEOUT_MS, this.#writing)
    if (fault === null) return { state: "working", detail: `a file was written in ${path}` }
    this.#fault = fault ?? stallOf(path)
    return { state: "failing", detail: this.#fault.text }
  }

  async #write(): Promise<Fault | null> {
    const { path, required = path, write } = this.options
    if (!existsSync(required))
      return {
        kind: "other",
        text: `${required} was deleted, moved or mounted over`,
        hint: "put it back before the daemon stops; the daemon's log may have details",
      }
    try {
      await write(path)
      return null
    } catch (error) {
      // A lack of descriptors or memory says nothing about the directory.
      if (isShortage(error)) throw error
      return faultOf(path, error)
    }
  }
}

function stallOf(path: string): Fault {
  // findmnt(8) finds nothing for a file that the write has yet to create.
  let existing = path
  while (!existsSync(existing)) existing = dirname(existing)
  return {
    kind: "stalled",
    text: `a disk does not respond: a write to ${path} does not complete`,
    hint: `thaw the file system that \`findmnt -T ${shellWord(existing)}\` shows with \`fsfreeze -u\`, or repair its disk, whose errors are in the kernel's log; no restart is needed`,
  }
}

function faultOf(path: string, error: unknown): Fault {
  const failed = (why: string) => `cannot write to ${path}: ${why}`
  if (isErrno(error, "EROFS")) {
    const hint = "mount it read-write; the kernel's log shows whether an error of the disk is the cause"
    return { kind: "read_only", text: failed("the file system is read-only"), hint }
  }
  if (!isErrno(error, "ENOSPC", "EDQUOT"))
    return { kind: "other", text: failed(messageOf(error)), hint: "remove the cause; no restart is needed" }
  const hint = "free some space; no restart is needed"
  if (isFull(path)) return { kind: "full", text: failed("the file system is full"), hint }
  return { kind: "other", text: failed("no space is left: the inodes or a quota are used up"), hint }
}

/** Returns nothing if the space is unknown, because `status` must answer even without the directory. */
function spaceProblemsOf(directory: string): Problem[] {
  const space = tryOr(null, () => freeSpaceOf(directory))
  return space ? spaceProblems(directory, space.diskBytes, space.freeBytes) : []
}

function isFull(directory: string): boolean {
  return spaceProblemsOf(directory).some(({ code }) => code === "disk_full")
}

/** Keeps a write that hangs out of Bun's pool, which the store may need. Only a refused write is repeated there. */
function writeOnDiskThread(directory: string): Promise<void> {
  return dataDisk.writeInBackground(testWrite(directory)).catch(() => writeUnnamedFile(directory))
}

/** Writes one byte to a file without a name, which changes no entry of the directory and ends with its descriptor. */
async function writeUnnamedFile(directory: string): Promise<void> {
  const file = await open(directory, UNNAMED_FILE, 0o600).catch(async (error) => {
    if (!isErrno(error, "EOPNOTSUPP", "ENOTSUP")) throw error
    // Some file systems, such as NFS, have no unnamed files.
    const path = join(directory, ".probe")
    const named = await open(path, "w", 0o600)
    await rm(path, { force: true }).catch(() => {})
    return named
  })
  try {
    await file.write("\n")
  } finally {
    await file.close()
  }
}
