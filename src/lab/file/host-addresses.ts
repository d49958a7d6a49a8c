/** Assigns the addresses of a lab's hosts, on the underlay and in sites. */
import { bareIp } from "../../model/addresses/ip.ts"
import {
  type Cidr,
  containsAddress,
  firstHost,
  formatCidr,
  formatIpv4,
  lastHost,
  parseCidr,
  parseIpv4,
} from "../../model/addresses/ipv4.ts"
import { type MistakeReport, UniqueValues } from "../../model/file/file-error.ts"
import type { Path } from "../../model/file/yaml-source.ts"

/** A /29 has addresses for five nodes and the gateway. */
const PREFIX_MIN = 8
const PREFIX_MAX = 29

export interface AddressRequest {
  /** `node n1`. */
  owner: string
  /** Of the key that has the address, or would have it. */
  path: Path
  requested: string | undefined
  /** The address in the running lab. */
  current: string | undefined
}

/** The subnet of the underlay or of a site. */
export class Segment {
  readonly #used = new UniqueValues()
  readonly #assigned = new Map<string, number>()

  private constructor(
    readonly subnet: Cidr,
    private readonly label: string,
    private readonly report: MistakeReport,
  ) {}

  /** `label` is `underlay` or `site`. Reports an invalid subnet and returns null. */
  static parse(text: string, label: string, path: Path, report: MistakeReport): Segment | null {
    const subnet = report.validate(path, () => parseCidr(text))
    if (subnet === null) return null
    if (subnet.prefix >= PREFIX_MIN && subnet.prefix <= PREFIX_MAX) return new Segment(subnet, label, report)
    report.add(path, `the prefix length of the ${label} must be from ${PREFIX_MIN} to ${PREFIX_MAX}`)
    return null
  }

  /** Call before `assign`. The default is the last address. Returns it with the prefix length. */
  assignGateway(owner: string, path: Path, requested?: string): string {
    const address = (requested === undefined ? null : this.#parse(requested, path)) ?? lastHost(this.subnet)
    this.#claim(owner, address)
    return this.addressOf(owner)
  }

  /** Hosts without an address in the file keep their current one; only then are free addresses assigned. */
  assign(requests: readonly AddressRequest[]): void {
    for (const { owner, path, requested } of requests) {
      const address = requested === undefined ? null : this.#parse(requested, path)
      const other = address === null ? null : this.#claim(owner, address)
      if (other !== null) this.report.add(path, `${requested} is used by ${other}`)
    }
    for (const { owner, requested, current } of requests) {
      const address = requested === undefined && current !== undefined ? parseIpv4(bareIp(current)) : null
      if (address !== null && this.#whyUnusable(address) === null) this.#claim(owner, address)
    }
    for (const { owner, path, requested } of requests) {
      if (requested !== undefined) continue
      // Ends after at most as many steps as there are hosts.
      for (let at = firstHost(this.subnet); at <= lastHost(this.subnet) && !this.#assigned.has(owner); at++)
        this.#claim(owner, at)
      if (!this.#assigned.has(owner)) this.report.addForKey(path.slice(0, -1), `${this.#text} has no free address`)
    }
  }

  /** With prefix length. After a reported mistake, the address of the subnet. */
  addressOf(owner: string): string {
    return `${formatIpv4(this.#assigned.get(owner) ?? this.subnet.address)}/${this.subnet.prefix}`
  }

  get #text(): string {
    return `the ${this.label} subnet ${formatCidr(this.subnet)}`
  }

  /** Returns the other owner if the address has one. */
  #claim(owner: string, address: number): string | null {
    const other = this.#used.claim(formatIpv4(address), owner)
    if (other === null) this.#assigned.set(owner, address)
    return other
  }

  #parse(text: string, path: Path): number | null {
    const address = parseIpv4(text)
    const why = address === null ? "not an IPv4 address" : this.#whyUnusable(address)
    if (why !== null) this.report.add(path, `${text}: ${why}`)
    return why === null ? address : null
  }

  #whyUnusable(address: number): string | null {
    if (!containsAddress(this.subnet, address)) return `outside ${this.#text}`
    if (address < firstHost(this.subnet)) return "the network address of the subnet"
    return address > lastHost(this.subnet) ? "the broadcast address of the subnet" : null
  }
}
