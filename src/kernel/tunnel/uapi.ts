/** The text protocol on the control socket of wireguard-go (device/uapi.go in its source). Pure. */
import {
  type DeviceChange,
  newObservedPeer,
  type ObservedDevice,
  type ObservedPeer,
  type PeerChange,
} from "../../model/tunnel/wireguard.ts"

export const GET_REQUEST = "get=1\n\n"

const toHex = (key: string) => Buffer.from(key, "base64").toString("hex")
const fromHex = (key: string) => Buffer.from(key, "hex").toString("base64")

export function setRequest({ privateKey, port, peers }: DeviceChange): string {
  const lines = ["set=1"]
  if (privateKey) lines.push(`private_key=${toHex(privateKey)}`)
  if (port) lines.push(`listen_port=${port}`)
  return `${[...lines, ...peers.flatMap(peerLines)].join("\n")}\n\n`
}

function peerLines({ publicKey, remove, endpoint, keepaliveSeconds, allowedIps }: PeerChange): string[] {
  const lines = [`public_key=${toHex(publicKey)}`]
  if (remove) lines.push("remove=true")
  if (endpoint) lines.push(`endpoint=${endpoint}`)
  if (keepaliveSeconds !== undefined) lines.push(`persistent_keepalive_interval=${keepaliveSeconds}`)
  if (allowedIps) lines.push("replace_allowed_ips=true", ...allowedIps.map((prefix) => `allowed_ip=${prefix}`))
  return lines
}

/** The error number that ends an answer, 0 for success; null while the answer is incomplete. */
export function errnoOf(answer: string): number | null {
  const digits = /(?:^|\n)errno=-?(\d+)\n\n$/.exec(answer.slice(-32))?.[1]
  return digits === undefined ? null : Number(digits)
}

/** Unknown keys are skipped: later versions add some. */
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
