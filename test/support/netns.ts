/**
 * Temporary network namespaces for tests on the real kernel, which are always removed. The machine's own namespace is never
 * changed. Requires root; without it such tests are skipped.
 */
import { afterAll } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { close } from "../../src/linux/libc.ts"
import { createPinnedNamespace, deleteNamespace, openNamespace, withNamespace } from "../../src/linux/namespaces.ts"
import { NetlinkSocket } from "../../src/netlink/socket.ts"

export interface RunOptions {
  /** Path of the network namespace. */
  namespace?: string
  input?: string
}

/** Runs a program and returns its stdout; a string is split at spaces. Throws with its stderr if the exit status is not 0. */
export function run(command: string | string[], options: RunOptions = {}): string {
  const argv = typeof command === "string" ? command.split(" ").filter((word) => word !== "") : command
  const spawn = () =>
    Bun.spawnSync(argv, {
      stdin: options.input === undefined ? "ignore" : Buffer.from(options.input),
      env: process.env,
    })
  const done = options.namespace === undefined ? spawn() : withNamespace(options.namespace, spawn)
  if (done.exitCode !== 0) throw new Error(`${argv.join(" ")}: exit ${done.exitCode}: ${done.stderr.toString().trim()}`)
  return done.stdout.toString()
}

/** Runs synchronous code inside a namespace. */
export function inNamespace<T>(path: string, body: () => T): T {
  return withNamespace(path, body)
}

export interface TestNamespace {
  /** File that pins the namespace. */
  readonly path: string
  /** An open file descriptor, closed at cleanup. */
  readonly fd: number
  /** A netlink socket in the namespace, closed at cleanup. */
  readonly socket: NetlinkSocket
  /** Runs a program inside. */
  run(command: string | string[], options?: Omit<RunOptions, "namespace">): string
  /** Runs a program with JSON output inside, such as `ip -j link`. */
  json<T = unknown>(command: string | string[]): T
}

export interface Sandbox {
  /** A private directory, removed at cleanup. */
  readonly directory: string
  /** Creates a namespace; `label` is part of its path. */
  namespace(label: string): TestNamespace
  /** Runs `undo` at cleanup, before the namespaces are removed; the last one first. */
  onCleanup(undo: () => void): void
  /** Removes everything; called automatically after the test group. The sandbox can be used again. */
  cleanup(): void
}

/** Creates a sandbox for a `describe` block or a file. Only available in `bun test`. */
export function sandbox(): Sandbox {
  const box = looseSandbox()
  afterAll(() => box.cleanup())
  return box
}

/** Waits until its standard input closes at the end of this process, then unmounts and removes the directory. */
const CLEANUP_SCRIPT = `
trap "" INT TERM HUP
read -r _
mounted() { awk -v d="$1/" 'index($5, d) == 1 { print $5 }' /proc/self/mountinfo; }
mounted "$1" | sort -r | while read -r target; do umount -l "$target"; done
[ -n "$(mounted "$1")" ] || rm -rf --one-file-system "$1"`

/**
 * Starts a process that removes the directory after the end of this one. `bun test` fires no `exit` event, calls `afterAll` only
 * in the first file that loads a module, and may be killed.
 */
function startCleaner(directory: string): () => void {
  const cleaner = Bun.spawn(["sh", "-c", CLEANUP_SCRIPT, "sh", directory], {
    stdin: "pipe",
    stdout: "ignore",
    stderr: "ignore",
    cwd: "/",
    // A session of its own, so that signals to the process group do not reach it.
    detached: true,
  })
  cleaner.unref()
  return () => void cleaner.stdin.end()
}

/**
 * A sandbox outside of a test group; the caller must call `cleanup`. Otherwise its directory is removed at the end of the process,
 * without the steps of `onCleanup`.
 */
export function looseSandbox(): Sandbox {
  const undo: (() => void)[] = []
  let [directory, created] = ["", 0]
  let dismissGuardian = () => {}
  const ensureDirectory = () => {
    if (directory === "") {
      directory = mkdtempSync(join(tmpdir(), `ovl-test-${process.pid}-`))
      dismissGuardian = startCleaner(directory)
      process.on("exit", cleanup)
    }
    return directory
  }
  const cleanup = () => {
    for (let step = undo.pop(); step !== undefined; step = undo.pop()) {
      try {
        step()
      } catch (error) {
        process.stderr.write(`sandbox: cleaning up: ${String(error)}\n`)
      }
    }
    if (directory !== "") rmSync(directory, { recursive: true, force: true })
    directory = ""
    process.off("exit", cleanup)
    dismissGuardian()
  }
  const box: Sandbox = {
    // Created on first use: the body of a skipped test group runs too, but not its afterAll.
    get directory() {
      return ensureDirectory()
    },
    cleanup,
    onCleanup: (step) => {
      ensureDirectory()
      undo.push(step)
    },
    namespace: (label) => {
      const path = join(ensureDirectory(), `${label}-${++created}`)
      createPinnedNamespace(path)
      undo.push(() => deleteNamespace(path))
      const fd = openNamespace(path)
      undo.push(() => close(fd))
      const socket = NetlinkSocket.open({ namespace: path })
      undo.push(() => socket.close())
      const runInside = (command: string | string[], options = {}) => run(command, { ...options, namespace: path })
      return {
        path,
        fd,
        socket,
        run: runInside,
        json: <T>(command: string | string[]) => JSON.parse(runInside(command)) as T,
      }
    },
  }
  return box
}
