/** Formats captured frames as lines of text or of JSON. */
import { jsonText } from "../../base/terminal-controls.ts"
import { VXLAN_PORT } from "../../base/limits.ts"
import type { Client } from "../../client/client.ts"
import { decodeFrame, decodeVxlan, type DecodedFrame } from "../../packets/decode.ts"
import { type CapturedFrame, parseBlocks, parseNetworkDescription } from "../../packets/pcapng/blocks.ts"
import type { Style } from "../render/style.ts"
import { escapeControls } from "../render/text.ts"

/** The endpoint or gateway that has an address on a network. */
interface Owner {
  name: string
  vtep: string | null
}

interface Point {
  name: string
  network: { name: string; vni: number } | null
}

export interface FrameView {
  time: string
  point: string
  network: string | null
  vni: number | null
  /** The names of the sender and the receiver. An address that belongs to no workload is shown in place of a name. */
  from: string
  to: string
  inner: { from: string; to: string }
  /** The VTEP addresses of the outer packet. Null for a frame that does not leave its node at this capture point. */
  outer: { from: string; to: string } | null
  length: number
  summary: string
}

export class FrameLines {
  readonly #owners = new Map<string, Owner>()
  readonly #networks = new Map<number, string>()
  /** The capture points whose workloads existed when the names of the addresses' owners were last loaded. */
  readonly #named = new Set<string>()
  readonly #points: Point[] = []

  private constructor(
    private readonly client: Client,
    private readonly style: Style,
    private readonly json: boolean,
  ) {}

  static async open(client: Client, style: Style, json: boolean): Promise<FrameLines> {
    const lines = new FrameLines(client, style, json)
    await lines.#loadNames()
    return lines
  }

  async #loadNames(): Promise<void> {
    const add = (network: string, address: string | null | undefined, owner: Owner) => {
      if (address) this.#owners.set(`${network} ${address.split("/")[0]}`, owner)
    }
    for (const { name: network, vni, subnets, endpoints } of await this.client.list("networks")) {
      this.#networks.set(vni, network)
      for (const { gateway } of subnets) add(network, gateway, { name: "gateway", vtep: null })
      for (const { name, node, ip, ip6, mac, vtep, egress } of endpoints) {
        for (const address of [ip, ip6, mac]) add(network, address, { name, vtep })
        // Each node has its own egress subnet, so an egress address identifies a workload only at that workload's
        // capture point.
        for (const address of [egress?.ip, egress?.ip6]) add(`${name}@${node}`, address, { name, vtep: null })
        this.#named.add(`${name}@${node}`).add(`vxlan@${node}`).add(`wireguard@${node}`)
      }
    }
  }

  /**
   * Formats the frames in `whole`, a sequence of complete pcapng blocks. Reloads the workload names that are shown for
   * addresses when a new workload appears.
   */
  async text(whole: Uint8Array): Promise<string> {
    let text = ""
    for (const block of parseBlocks(whole)) {
      if (block.kind === "interface") {
        this.#points.push({ name: block.name, network: parseNetworkDescription(block.description) })
        // If the names cannot be loaded, as when no server answers, the lines show addresses instead.
        if (!this.#named.has(block.name)) await this.#loadNames().catch(() => {})
      } else if (block.kind === "frame") {
        const view = this.view(block)
        text += this.json ? `${jsonText(view)}\n` : frameLine(view, this.style)
      }
    }
    return text
  }

  view(frame: CapturedFrame): FrameView {
    const point = this.#points[frame.interface] ?? { name: "?", network: null }
    const vxlan = point.network === null ? decodeVxlan(frame.bytes, VXLAN_PORT) : null
    const decoded = vxlan?.inner ?? decodeFrame(frame.bytes)
    const vni = vxlan?.vni ?? point.network?.vni ?? null
    const network = point.network?.name ?? (vni === null ? null : (this.#networks.get(vni) ?? null))
    const from = this.#owner(network ?? point.name, decoded, "from")
    const to = this.#owner(network ?? point.name, decoded, "to")
    const isVxlan = point.name.startsWith("vxlan@")
    const outer = isVxlan && from.vtep && to.vtep ? { from: from.vtep, to: to.vtep } : null
    return {
      time: isoTime(frame.time),
      point: point.name,
      network,
      vni,
      from: from.name,
      to: to.name,
      inner: decoded.ips ?? decoded.macs,
      outer: vxlan?.outer ?? outer,
      length: frame.length,
      summary: decoded.summary,
    }
  }

  #owner(network: string, { ips, macs }: DecodedFrame, side: "from" | "to"): Owner {
    const address = ips?.[side] ?? macs[side]
    return this.#owners.get(`${network} ${address}`) ?? { name: address, vtep: null }
  }
}

/** Formats a time as ISO 8601 in UTC, with microseconds. */
function isoTime(nanoseconds: bigint): string {
  const ms = Number(nanoseconds / 1_000_000n)
  const micros = String((nanoseconds / 1_000n) % 1_000n).padStart(3, "0")
  return new Date(ms).toISOString().replace("Z", `${micros}Z`)
}

export function frameLine(
  { time, point, network, vni, from, to, inner, outer, summary }: FrameView,
  style: Style,
): string {
  const parts = [
    style.dim(time.slice(11, 26)),
    escapeControls(point),
    style.bold(`${from} > ${to}`),
    vni === null ? null : `${network ?? "?"} VNI ${vni}`,
    `${inner.from} > ${inner.to}`,
    outer && `(${outer.from} > ${outer.to})`,
    escapeControls(summary),
  ]
  return `${parts.filter((part) => part !== null).join("  ")}\n`
}
