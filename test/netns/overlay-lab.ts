/** Test hosts that reconcile a cluster state without a daemon, and what was seen on a wire. */
import { join } from "node:path"
import { close } from "../../src/linux/libc.ts"
import { AF_PACKET, MSG_DONTWAIT, recv, SOCK_CLOEXEC, SOCK_RAW, socket } from "../../src/linux/net/sockets.ts"
import { withNamespace } from "../../src/linux/namespaces.ts"
import { type Background, TestHost } from "../support/host.ts"
import { until } from "../support/wait.ts"
import type { ClusterParts, HostAnswer, HostCommand } from "./overlay-host.ts"

const ANSWER_TIMEOUT_MS = 120_000
/** htons(ETH_P_ALL), include/uapi/linux/if_ether.h. */
const ETH_P_ALL_BE = 0x0300
const FRAME_MAX_BYTES = 65_536

/** Drives overlay-host.ts on a test host, one command at a time. */
export class Reconciler {
  readonly #program: Background
  #asked = 0

  constructor(readonly host: TestHost) {
    host.run("mkdir /run/ovl")
    this.#program = host.start([process.execPath, join(import.meta.dir, "overlay-host.ts")])
  }

  /** The operations that were necessary, as text; empty when all was well. */
  reconcile = (nodeId: string, parts: ClusterParts) => this.#ask({ do: "reconcile", nodeId, parts })
  /** A line for bash, in the host; what it printed, also after a failure. */
  shell = (command: string) => this.#ask({ do: "shell", command })
  addWorkload = (name: string) => this.#ask({ do: "workload", path: `/run/netns/${name}` })
  removeWorkload = (name: string) => this.#ask({ do: "removeWorkload", path: `/run/netns/${name}` })
  restart = () => this.#ask({ do: "restart" })
  purge = () => this.#ask({ do: "purge" })
  inventory = async () => JSON.parse(await this.#ask({ do: "inventory" })) as Record<string, string[]>
  /** Path of a namespace pinned in the host, for this process. */
  namespacePath = (name: string) => this.host.file(`/run/netns/${name}`)

  async #ask(command: HostCommand): Promise<string> {
    const program = this.#program
    const at = this.#asked++
    program.write(`${JSON.stringify(command)}\n`)
    const answer = () => program.stdout.split("\n").slice(0, -1)[at]
    await until(() => answer() !== undefined || !program.running, `an answer to ${command.do}`, ANSWER_TIMEOUT_MS)
    const line = answer()
    if (line === undefined) throw new Error(`${this.host.name}: the process ended: ${program.stderr}`)
    const said = JSON.parse(line) as HostAnswer
    if (!said.ok) throw new Error(`${said.code}: ${said.message}`)
    return said.value
  }
}

export interface OverlayLab {
  hosts: Reconciler[]
  /** The first two of `hosts`. */
  h1: Reconciler
  h2: Reconciler
  /** 203.0.113.1; reached by all hosts through eth1, has no route to a workload's address. */
  outside: TestHost
  /** Reconciles every host as the node `nodeIdOf(index)`. Returns the repairs as text. */
  reconcile(parts: ClusterParts): Promise<string>
  close(): Promise<unknown>
}

export function nodeIdOf(index: number): string {
  return String(index + 1).repeat(64)
}

/** Host `n` (from 0) has 192.168.1.51+n and fd00:1::51+n on eth0, the underlay, and 203.0.113.51+n on eth1. */
export async function startOverlayLab(count = 2): Promise<OverlayLab> {
  const [underlay, outside] = await Promise.all([TestHost.start("underlay"), TestHost.start("outside")])
  const members = await Promise.all(Array.from({ length: count }, (_, n) => TestHost.start(`h${n + 1}`)))
  for (const each of [underlay, outside]) each.run("ip link add lan0 up type bridge mcast_snooping 0")
  outside.run("ip addr add 203.0.113.1/24 dev lan0")
  const hosts = members.map((host, n) => {
    underlay.connect(`p${n}`, host, "eth0")
    outside.connect(`p${n}`, host, "eth1")
    for (const each of [underlay, outside]) each.run(`ip link set p${n} master lan0`)
    host.run(`ip addr add 192.168.1.${51 + n}/24 dev eth0`)
    host.run(`ip addr add fd00:1::${51 + n}/64 dev eth0`)
    host.run(`ip addr add 203.0.113.${51 + n}/24 dev eth1`)
    return new Reconciler(host)
  })
  return {
    hosts,
    h1: hosts[0]!,
    h2: hosts[1]!,
    outside,
    reconcile: async (parts) =>
      (await Array.fromAsync(hosts, (host, n) => host.reconcile(nodeIdOf(n), parts))).join(""),
    close: () => Promise.all([underlay, outside, ...members].map((host) => host.close())),
  }
}

export interface Capture {
  /** All frames since the last call, sent and received, on every device of the namespace. */
  frames(): Buffer[]
  close(): void
}

export function capture(namespace: string): Capture {
  const fd = withNamespace(namespace, () => socket(AF_PACKET, SOCK_RAW | SOCK_CLOEXEC, ETH_P_ALL_BE))
  const into = Buffer.alloc(FRAME_MAX_BYTES)
  return {
    frames: () => {
      const seen: Buffer[] = []
      for (let length = recv(fd, into, MSG_DONTWAIT); length >= 0; length = recv(fd, into, MSG_DONTWAIT)) {
        seen.push(Buffer.from(into.subarray(0, length)))
      }
      return seen
    },
    close: () => close(fd),
  }
}

/** A frame as a line: `arp`, `ip 1.2.3.4 > 5.6.7.8 proto 1`, `vxlan 256 1.1.1.1 > 2.2.2.2: <inner>`. */
export function describeFrame(frame: Buffer): string {
  const type = frame.readUInt16BE(12)
  if (type === 0x0806) return "arp"
  if (type !== 0x0800) return `type 0x${type.toString(16).padStart(4, "0")}`
  const header = 14 + (frame.readUInt8(14) & 15) * 4
  const route = `${[...frame.subarray(26, 30)].join(".")} > ${[...frame.subarray(30, 34)].join(".")}`
  const protocol = frame.readUInt8(23)
  if (protocol === 17 && frame.readUInt16BE(header + 2) === 4789) {
    return `vxlan ${frame.readUIntBE(header + 12, 3)} ${route}: ${describeFrame(frame.subarray(header + 16))}`
  }
  return `ip ${route} proto ${protocol}`
}

export function describeFrames(frames: readonly Buffer[]): string[] {
  return [...new Set(frames.map(describeFrame))].sort()
}
