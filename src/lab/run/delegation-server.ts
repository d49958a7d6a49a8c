/** Executes the lab commands that the command of `ovl lab run` delegates. delegation-client.ts has the protocol. */
import { constants } from "node:os"
import { messageOf, tryOr } from "../../base/errors.ts"
import { acceptUnix, listenUnix, receiveDescriptor } from "../../linux/net/descriptor-passing.ts"
import { exitStatusOf } from "../../linux/process/foreground.ts"
import { close, tryWrite } from "../../linux/libc.ts"
import { kill, SIGKILL } from "../../linux/process/process.ts"
import { whenReadable } from "../../linux/runtime/readable.ts"
import { selfCommand } from "../../linux/process/self-command.ts"
import { peerCredentials, recv } from "../../linux/net/sockets.ts"
import type { LabPaths } from "../paths.ts"
import { DELEGATED_SIGNALS, type DelegatedCommand, STANDARD_DESCRIPTORS } from "./delegation-client.ts"
import { belongsToRun, spawnInRun } from "./run-processes.ts"
import { RUN_LAB_VARIABLE, RUN_SOCKET_VARIABLE } from "../../base/lab-run-variables.ts"

/** The limit of a request. The kernel allows at most 6 MiB of arguments and variables (execve(2)). */
const LINE_MAX_CHARS = 8_388_608
const READ_BYTES = 65_536

/**
 * Listens in the command's network namespace until the result is disposed. Only processes of the run are served, and of
 * these only root's and those of `uid`.
 */
export function serveDelegation(paths: LabPaths, netns: string, uid: number): Disposable & { socket: string } {
  const socket = `@ovl-lab-${crypto.randomUUID()}`
  const listener = listenUnix(socket, netns)
  const isAllowed = (connection: number) => {
    const peer = peerCredentials(connection)
    return peer !== null && [0, uid].includes(peer.uid) && belongsToRun(paths, peer.pid)
  }
  const accept = () => {
    cancel = whenReadable([listener], accept)
    const connection = acceptUnix(listener)
    if (connection === null) return
    if (isAllowed(connection)) void serve(paths, connection)
    else close(connection)
  }
  let cancel = whenReadable([listener], accept)
  return {
    socket,
    [Symbol.dispose]() {
      cancel()
      close(listener)
    },
  }
}

/** Serves one command and closes the connection. A command whose client is killed is killed too. */
async function serve(paths: LabPaths, connection: number): Promise<void> {
  const lines = linesOf(connection)
  const child = await startCommand(paths, connection, lines)
  if (child !== null) {
    const answered = child.exited.then(() => tryWrite(connection, Uint8Array.of(exitStatusOf(child))))
    const signalGroup = (signal: number) => {
      if (child.exitCode === null && child.signalCode === null) kill(-child.pid, signal)
    }
    for await (const line of lines) {
      const signal = DELEGATED_SIGNALS.find((name) => name === line)
      if (signal) signalGroup(constants.signals[signal])
    }
    signalGroup(SIGKILL)
    await answered
  }
  close(connection)
}

/** Reads the request and starts its command. Returns null if the client has gone, or has got an error. */
async function startCommand(paths: LabPaths, connection: number, lines: AsyncGenerator<string, undefined>) {
  using received = new DisposableStack()
  const descriptors: number[] = []
  while (descriptors.length < STANDARD_DESCRIPTORS.length) {
    await readable(connection)
    const fd = tryOr(null, () => receiveDescriptor(connection))
    if (fd === null) return null
    descriptors.push(received.adopt(fd, close))
  }
  const [stdin, stdout, stderr] = descriptors
  const { value: request } = await lines.next()
  if (request === undefined) return null
  try {
    const { argv, env, cwd } = JSON.parse(request) as DelegatedCommand
    Object.assign(env, { [RUN_LAB_VARIABLE]: paths.lab, [RUN_SOCKET_VARIABLE]: "" })
    // JSON preserves the bytes of an argument that are not UTF-8, which `Bun.spawn` would replace.
    const command = selfCommand(["__lab-delegated", ...argv.map((word) => JSON.stringify(word))])
    return spawnInRun(paths, () => Bun.spawn(command, { stdin, stdout, stderr, env, cwd, detached: true }))
  } catch (error) {
    tryWrite(stderr!, Buffer.from(`ovl: cannot start the lab command: ${messageOf(error)}\n`))
    tryWrite(connection, Uint8Array.of(1))
    return null
  }
}

async function* linesOf(connection: number): AsyncGenerator<string, undefined> {
  const buffer = new Uint8Array(READ_BYTES)
  const decoder = new TextDecoder()
  let rest = ""
  while (rest.length <= LINE_MAX_CHARS) {
    await readable(connection)
    const count = recv(connection, buffer)
    if (count <= 0) return
    const lines = (rest + decoder.decode(buffer.subarray(0, count), { stream: true })).split("\n")
    rest = lines.pop()!
    yield* lines
  }
}

function readable(fd: number): Promise<void> {
  return new Promise((resolve) => whenReadable([fd], resolve))
}
