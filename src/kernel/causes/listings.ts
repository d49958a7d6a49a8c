/** Reads the firewall rules of a namespace, with nft and with both back ends of iptables. */
import { within } from "../../linux/namespaces.ts"
import type { Family } from "../../model/addresses/ip.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import { findProgram, legacyTables, parseSaveText, usesLegacy } from "../firewall/iptables.ts"
import { listingOfIptables } from "./iptables-rules.ts"
import { type Listing, parseListing } from "./nft-verdict.ts"

/** The limits of one program in the daemon. A longer listing is not parsed, because that would stall the daemon. */
const DAEMON_LIMITS = { timeout: 3_000, maxBuffer: 4 * 2 ** 20 }

export interface ListedRules {
  /** The program that manages the rules: `nft`, or one such as `iptables` or `ip6tables-legacy`. */
  program: string
  /** Null if the program is missing or has failed. */
  listing: Listing | null
}

/** The listings of a namespace. Each is read once, when it is first needed. */
export class Listings {
  readonly #read = new Map<string, Promise<ListedRules>>()

  constructor(
    private readonly netns: NamespacePath,
    private readonly limits = DAEMON_LIMITS,
  ) {}

  /** Returns the listings that have rules of the family. That of nft repeats the chains of iptables-nft. */
  of(family: Family, isLegacyOnly = false): Promise<ListedRules[]> {
    const iptables = family === 4 ? "iptables" : "ip6tables"
    // Listing the tables of iptables-legacy would load its modules, so it is only run where it has tables.
    const hasLegacy = within(this.netns, () => legacyTables(family)).length > 0
    const programs = [...(isLegacyOnly ? [] : ["nft", iptables]), ...(hasLegacy ? [`${iptables}-legacy`] : [])]
    return Promise.all(programs.map((program) => this.#once(program, family)))
  }

  #once(program: string, family: Family): Promise<ListedRules> {
    // A listing that cannot be parsed must not hide a cause that a later step finds.
    const read = async () => ({ program, listing: await this.#listing(program, family).catch(() => null) })
    return this.#read.getOrInsertComputed(program, read)
  }

  async #listing(program: string, family: Family): Promise<Listing | null> {
    if (program === "nft") {
      const json = await this.#outputOf(program, ["--json", "list", "ruleset"])
      return json === null ? null : parseListing(json)
    }
    const text = await this.#outputOf(saveProgram(program, family), [])
    if (text === null) return null
    const ipsets = text.includes(" --match-set ") ? await this.#outputOf("ipset", ["save"]) : null
    return listingOfIptables(parseSaveText(text), family, ipsets ?? "")
  }

  async #outputOf(program: string, args: string[]): Promise<string | null> {
    const path = findProgram(program)
    if (path === null) return null
    const options = { stdout: "pipe", stderr: "ignore", killSignal: "SIGKILL", ...this.limits } as const
    const child = within(this.netns, () => Bun.spawn([path, ...args], options))
    const text = await new Response(child.stdout).text()
    return (await child.exited) === 0 ? text : null
  }
}

/** Returns the program that prints a back end's tables. A host with one back end may have only the plain name. */
function saveProgram(program: string, family: Family): string {
  const isLegacy = program.endsWith("-legacy")
  const own = isLegacy ? `${program}-save` : `${program}-nft-save`
  return findProgram(own) === null && usesLegacy(family) === isLegacy ? own.replace(/-(legacy|nft)/, "") : own
}
