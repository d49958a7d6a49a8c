/** WireGuard in user space. Each device is a process that outlives the daemon and ends when its link is deleted. */
import { rmdirSync, rmSync } from "node:fs"
import { connect } from "node:net"
import { OvlError } from "../../base/errors.ts"
import { LinuxError } from "../../linux/errno.ts"
import type { DeviceChange, ObservedDevice } from "../../model/tunnel/wireguard.ts"
import { errnoOf, GET_REQUEST, parseDevice, setRequest } from "./uapi.ts"

/** Compiled into wireguard-go, and where wg(8) looks. */
const SOCKET_DIRECTORY = "/var/run/wireguard"
const ANSWER_TIMEOUT_MS = 10_000

const socketOf = (name: string) => `${SOCKET_DIRECTORY}/${name}.sock`

export function findProgram(): string | null {
  return Bun.which("wireguard-go", { PATH: process.env.PATH ?? "/usr/local/bin:/usr/bin" })
}

/** The program creates link and socket, and exits when its background process has started. Errors: tunnel_failed. */
export async function create(program: string, name: string): Promise<void> {
  const child = Bun.spawn([program, name], {
    stdio: ["ignore", "pipe", "ignore"],
    cwd: "/",
    env: {},
    detached: true,
    timeout: ANSWER_TIMEOUT_MS,
  })
  const [status, output] = await Promise.all([child.exited, new Response(child.stdout).text()])
  // Wait until the process answers: it sets its default MTU first, which would otherwise overwrite ovl's.
  if (status === 0) return void (await read(name))
  const why = output.trim().replace(/^.*\d\d:\d\d:\d\d /s, "") || `exit status ${status}`
  throw new OvlError("tunnel_failed", `wireguard-go ${name}: ${why}`, {
    hint: `it needs /dev/net/tun, and ${socketOf(name)} for itself`,
  })
}

export async function read(name: string): Promise<ObservedDevice> {
  return parseDevice(await exchange(name, GET_REQUEST))
}

export async function configure(name: string, change: DeviceChange): Promise<void> {
  await exchange(name, setRequest(change))
}

/**
 * Removes the socket, and its directory if that is empty. Do not call it for a device that is created again: the exiting
 * process also unlinks this path, and would then remove the new socket.
 */
export function removeSocket(name: string): void {
  rmSync(socketOf(name), { force: true })
  try {
    rmdirSync(SOCKET_DIRECTORY)
  } catch {
    // Other devices have their sockets there.
  }
}

function exchange(name: string, request: string): Promise<string> {
  const { promise, resolve, reject } = Promise.withResolvers<string>()
  const fail = (why: string) =>
    reject(
      new OvlError("tunnel_failed", `wireguard-go ${name}: ${why}`, {
        hint: `if this lasts, delete the device, and ovl creates it again: ip link del ${name}`,
      }),
    )
  let answer = ""
  const socket = connect(socketOf(name), () => socket.write(request))
  socket.setTimeout(ANSWER_TIMEOUT_MS, () => fail("no answer"))
  socket.on("error", (error) => fail(error.message))
  socket.on("close", () => fail("connection closed"))
  socket.on("data", (bytes) => {
    answer += bytes.toString()
    const errno = errnoOf(answer)
    if (errno === 0) resolve(answer)
    else if (errno !== null) reject(new LinuxError(`wireguard-go ${name}`, errno))
  })
  return promise.finally(() => socket.destroy())
}
