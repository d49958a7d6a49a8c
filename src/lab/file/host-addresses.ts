/** Assigns the addresses of a lab's hosts, on the underlay and in sites. */
import {
  bareIp,
  formatSubnet,
  parseIpv4Subnet,
  firstHostIp,
  lastHostIp,
  parseIp,
  formatIp,
  subnetContains,
  type Subnet,
} from "../../model/addresses/ip.ts"
import { type MistakeReport, UniqueValues } from "../../model/file/file-error.ts"
import type { Path } from "../../model/file/yaml-source.ts"

/** The limits of a subnet's prefix length. A /29 has addresses for five nodes and the gateway. */
const PREFIX_MIN = 8
const PREFIX_MAX = 29

export interface AddressRequest {
  /** The owner of the address as messages name it, such as `node n1`. */
  owner: string
  /** The path of the key in the lab file that has the address, or would have it. */
  path: Path
  requested: string | undefined
  /** The address in the running lab. */
  current: string | undefined
}

/** The subnet of the underlay or of a site. */
export class Segment {
  readonly #used = new UniqueValues()
  readonly #assigned = new Map<string, bigint>()

  private constructor(
    readonly subnet: Subnet,
    private readonly label: string,
    private readonly report: MistakeReport,
  ) {}

  /** Parses a subnet; `label` is `underlay` or `site`. For an invalid subnet it reports a mistake and returns null. */
  static parse(text: string, label: string, path: Path, report: MistakeReport): Segment | null {
    const subnet = report.validate(path, () => parseIpv4Subnet(text))
    if (subnet === null) return null
    if (subnet.prefix >= PREFIX_MIN && subnet.prefix <= PREFIX_MAX) return new Segment(subnet, label, report)
    report.add(path, `the prefix length of the ${label} must be from ${PREFIX_MIN} to ${PREFIX_MAX}`)
    return null
  }

  /**
   * Assigns the gateway's address, by default the subnet's last, and returns it in CIDR form. Call it before `assign`.
   */
  assignGateway(owner: string, path: Path, requested?: string): string {
    const address = (requested === undefined ? null : this.#parse(requested, path)) ?? lastHostIp(this.subnet)
    this.#claim(owner, address)
    return this.addressOf(owner)
  }

  /** Assigns the addresses in the file first, then lets other hosts keep their current ones, then assigns free ones. */
  assign(requests: readonly AddressRequest[]): void {
    for (const { owner, path, requested } of requests) {
      const address = requested === undefined ? null : this.#parse(requested, path)
      const other = address === null ? null : this.#claim(owner, address)
      if (other !== null) this.report.add(path, `${requested} is used by ${other}`)
    }
    for (const { owner, requested, current } of requests) {
      const address = requested === undefined && current !== undefined ? ipv4Value(bareIp(current)) : null
      if (address !== null && this.#whyUnusable(address) === null) this.#claim(owner, address)
    }
    for (const { owner, path, requested } of requests) {
      if (requested !== undefined) continue
      // This loop takes at most as many steps as there are hosts.
      for (let at = firstHostIp(this.subnet); at <= lastHostIp(this.subnet) && !this.#assigned.has(owner); at++)
        this.#claim(owner, at)
      if (!this.#assigned.has(owner)) this.report.addForKey(path.slice(0, -1), `${this.#text} has no free address`)
    }
  }

  /**
   * Returns the owner's address in CIDR form, or the subnet's own address if a reported mistake left it without one.
   */
  addressOf(owner: string): string {
    return `${formatIp({ family: 4, value: this.#assigned.get(owner) ?? this.subnet.address })}/${this.subnet.prefix}`
  }

  get #text(): string {
    return `the ${this.label} subnet ${formatSubnet(this.subnet)}`
  }

  /** Claims the address for `owner` and returns null, or returns the owner that already has the address. */
  #claim(owner: string, address: bigint): string | null {
    const other = this.#used.claim(formatIp({ family: 4, value: address }), owner)
    if (other === null) this.#assigned.set(owner, address)
    return other
  }

  #parse(text: string, path: Path): bigint | null {
    const address = ipv4Value(text)
    const why = address === null ? "not an IPv4 address" : this.#whyUnusable(address)
    if (why !== null) this.report.add(path, `${text}: ${why}`)
    return why === null ? address : null
  }

  #whyUnusable(address: bigint): string | null {
    if (!subnetContains(this.subnet, { family: 4, value: address })) return `outside ${this.#text}`
    if (address < firstHostIp(this.subnet)) return "the network address of the subnet"
    return address > lastHostIp(this.subnet) ? "the broadcast address of the subnet" : null
  }
}

function ipv4Value(text: string): bigint | null {
  const ip = parseIp(text)
  return ip?.family === 4 ? ip.value : null
}
