/** WireGuard in user space. Each device is a process that outlives the daemon and ends when its link is deleted. */
import { existsSync, rmdirSync, rmSync } from "node:fs"
import { connect } from "node:net"
import { OvlError, tryOr } from "../../base/errors.ts"
import { LinuxError } from "../../linux/errno.ts"
import { openTunTap } from "../../linux/net/interfaces.ts"
import { close } from "../../linux/libc.ts"
import {
  type DeviceChange,
  newObservedPeer,
  type ObservedDevice,
  type ObservedPeer,
  type PeerChange,
} from "../../model/tunnel/wireguard.ts"

/** The directory of the control sockets. It is compiled into wireguard-go, and wg(8) looks there too. */
const SOCKET_DIRECTORY = "/var/run/wireguard"
const ANSWER_TIMEOUT_MS = 10_000
const EXIT_POLL_MS = 10
const PORT_POLL_MS = 50

const socketOf = (name: string) => `${SOCKET_DIRECTORY}/${name}.sock`

export function findProgram(): string | null {
  return Bun.which("wireguard-go", { PATH: process.env.PATH ?? "/usr/local/bin:/usr/bin" })
}

/**
 * Starts wireguard-go, which creates the link and the control socket, and exits when its background process has
 * started. Errors: tunnel_failed.
 */
export async function create(program: string, name: string, tun?: number): Promise<void> {
  const child = Bun.spawn([program, name], {
    stdio: ["ignore", "pipe", "ignore", tun ?? "ignore"],
    cwd: "/",
    env: tun === undefined ? {} : { WG_TUN_FD: "3" },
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

/**
 * Starts wireguard-go again, on a link without IFF_VNET_HDR. Call it only after deleting a link that the program made
 * with that flag: versions that do not set the flag expect another header on each packet, and pass nothing on such a
 * link.
 */
export async function createWithoutOffloads(program: string, name: string): Promise<void> {
  const end = performance.now() + ANSWER_TIMEOUT_MS
  while (existsSync(socketOf(name)) && performance.now() < end) await Bun.sleep(EXIT_POLL_MS)
  const tun = openTunTap(name, "tun")
  await create(program, name, tun).finally(() => close(tun))
}

/**
 * Waits until the process of a deleted link has exited. Until then it holds its UDP port, and may still unlink the
 * socket's path.
 */
export async function awaitExit(name: string): Promise<void> {
  const end = performance.now() + ANSWER_TIMEOUT_MS
  const answers = () => read(name).then(Boolean, () => false)
  while (existsSync(socketOf(name)) && performance.now() < end && (await answers())) await Bun.sleep(EXIT_POLL_MS)
}

/**
 * Waits until the process has opened a port after its link was set up in another namespace. It polls the link once a
 * second (`routineHackListener` in tun/tun_linux.go), and until then it does not refuse a port that is taken.
 */
export async function awaitPort(name: string): Promise<void> {
  const end = performance.now() + ANSWER_TIMEOUT_MS
  while ((await read(name)).port === 0 && performance.now() < end) await Bun.sleep(PORT_POLL_MS)
}

export async function read(name: string): Promise<ObservedDevice> {
  return parseDevice(await exchange(name, GET_REQUEST))
}

export async function configure(name: string, change: DeviceChange): Promise<void> {
  await exchange(name, setRequest(change))
}

/**
 * Removes the control socket, and its directory if that is empty. Do not call it for a device that is created again:
 * the exiting process also unlinks this path, and would then remove the new socket.
 */
export function removeSocket(name: string): void {
  rmSync(socketOf(name), { force: true })
  // Removing the directory fails while other devices have their sockets there.
  tryOr(null, () => rmdirSync(SOCKET_DIRECTORY))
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

// The code below encodes and parses the text protocol of wireguard-go's control socket (device/uapi.go in its source).

const GET_REQUEST = "get=1\n\n"

const toHex = (key: string) => Buffer.from(key, "base64").toString("hex")
const fromHex = (key: string) => Buffer.from(key, "hex").toString("base64")

export function setRequest({ privateKey, port, peers }: DeviceChange): string {
  const lines = ["set=1"]
  if (privateKey) lines.push(`private_key=${toHex(privateKey)}`)
  if (port) lines.push(`listen_port=${port}`)
  return `${[...lines, ...peers.flatMap(peerLines)].join("\n")}\n\n`
}

function peerLines({ publicKey, remove, endpoint, keepaliveSeconds, allowedIps, keepIps }: PeerChange): string[] {
  const lines = [`public_key=${toHex(publicKey)}`]
  if (remove) lines.push("remove=true")
  if (endpoint) lines.push(`endpoint=${endpoint}`)
  if (keepaliveSeconds !== undefined) lines.push(`persistent_keepalive_interval=${keepaliveSeconds}`)
  if (allowedIps && !keepIps) lines.push("replace_allowed_ips=true")
  return [...lines, ...(allowedIps ?? []).map((prefix) => `allowed_ip=${prefix}`)]
}

/** The error number that ends an answer, 0 for success; null while the answer is incomplete. */
export function errnoOf(answer: string): number | null {
  const digits = /(?:^|\n)errno=-?(\d+)\n\n$/.exec(answer.slice(-32))?.[1]
  return digits === undefined ? null : Number(digits)
}

/** Parses the answer to a `get` request. Unknown keys are skipped, since later versions add keys. */
export function parseDevice(answer: string): ObservedDevice {
  const device: ObservedDevice = { privateKey: null, port: 0, peers: [] }
  for (const line of answer.split("\n")) {
    const [key = "", value = ""] = line.split("=")
    const peer = device.peers.at(-1)
    if (key === "public_key") device.peers.push(newObservedPeer(fromHex(value)))
    else if (peer) setPeerField(peer, key, value)
    else if (key === "private_key") device.privateKey = fromHex(value)
    else if (key === "listen_port") device.port = wholeNumber(value)
  }
  return device
}

function setPeerField(peer: ObservedPeer, key: string, value: string): void {
  if (key === "endpoint") peer.endpoint = value
  else if (key === "allowed_ip") peer.allowedIps = [...peer.allowedIps, value]
  else if (key === "persistent_keepalive_interval") peer.keepaliveSeconds = wholeNumber(value)
  else if (key === "last_handshake_time_sec") peer.lastHandshake += wholeNumber(value) * 1_000
  else if (key === "last_handshake_time_nsec") peer.lastHandshake += Math.floor(wholeNumber(value) / 1_000_000)
  else if (key === "rx_bytes") peer.receivedBytes = wholeNumber(value)
  else if (key === "tx_bytes") peer.sentBytes = wholeNumber(value)
}

function wholeNumber(text: string): number {
  return /^\d{1,20}$/.test(text) ? Number(text) : 0
}
