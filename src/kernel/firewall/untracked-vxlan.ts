/**
 * Exempts ovl's VXLAN packets from connection tracking. Each inner connection has an outer source port of its own, so
 * it would get a conntrack entry on both hosts and pass their NAT chains.
 *
 * A firewall that admits the packets by their state would drop untracked ones. So the table exists only while no rule
 * needs the state, and only while this process can notice a new rule: it belongs to a socket (Linux 5.12), and ends
 * with the daemon.
 */
import { Timer } from "../../base/clock.ts"
import { tryOr } from "../../base/errors.ts"
import { isShortage, LinuxError } from "../../linux/errno.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { PROBE_VNI } from "../../model/diagnostics/probe-packet.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { OwnVxlan } from "../../model/kernel/firewall.ts"
import { FAMILY_INET, NetfilterSocket } from "../../netlink/nfnetlink.ts"
import { watchRules } from "../../netlink/nft-watch.ts"
import { legacyTables } from "./iptables.ts"
import { daddr, dport, saddr, vniRange } from "./matches.ts"
import { chainAt, creationOf, deletionOf, type Table } from "../tables/table.ts"
import { NOTRACK, rule } from "./rule.ts"
import { needsTracking } from "./tracking-rules.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

const TABLE = "ovl-notrack"
const DELETION = deletionOf({ name: TABLE })
/** While packets are tracked, a changed rule set is read this much later: a firewall loads in many transactions. */
const REREAD_DELAY_MS = 1_000
/**
 * The interval of the check for tables of iptables-legacy. The kernel does not report its rules, so tracking resumes as
 * soon as it has any table.
 */
const LEGACY_POLL_MS = 1_000

export function untrackedTable({ local, port, firstVni, lastVni }: OwnVxlan): Table {
  const chain = (hook: "prerouting" | "output", address: typeof saddr) => {
    // The probes must share the fate of the frames, which a full table of tracked connections does not drop.
    const ranges = [vniRange(firstVni, lastVni), vniRange(PROBE_VNI, PROBE_VNI)]
    const rules = ranges.map((vnis) => rule([dport("udp", port), address(local), vnis], NOTRACK))
    return chainAt(hook, IP_PRIORITY.raw, rules)
  }
  return { family: "inet", name: TABLE, chains: [chain("prerouting", daddr), chain("output", saddr)] }
}

export class UntrackedVxlan {
  #wanted: OwnVxlan | null = null
  #installed: { vxlan: OwnVxlan; owner: NetfilterSocket; poll: Timer } | null = null
  #stopWatching: (() => void) | null = null
  #reread: NodeJS.Timeout | undefined

  /**
   * Sets the VXLAN packets to exempt from tracking; null removes the table and ends the watch. If the kernel lacks a
   * needed feature, the packets stay tracked.
   */
  set(vxlan: OwnVxlan | null): void {
    if (Bun.deepEquals(vxlan, this.#wanted)) return
    this.#wanted = vxlan
    this.#update()
  }

  #update(): void {
    clearTimeout(this.#reread)
    this.#reread = undefined
    const wanted = this.#wanted
    try {
      if (wanted === null || hasLegacyTables(wanted)) return this.#stop()
      // The watch starts before the rules are read, so that no change is missed.
      this.#stopWatching ??= watchRules((isLost) => this.#rulesChanged(isLost))
      if (NetfilterSocket.use(HOST_NAMESPACE, (socket) => needsTracking(socket, wanted.local, wanted.port)))
        this.#remove()
      else if (this.#installed?.vxlan !== wanted) this.#install(wanted)
    } catch (error) {
      this.#stop()
      if (isShortage(error)) this.#rulesChanged(false)
      else if (!(error instanceof LinuxError)) throw error
    }
  }

  #rulesChanged(isLost: boolean): void {
    if (isLost) this.#stopWatching = null
    this.#reread ??= setTimeout(() => this.#update(), this.#installed ? 0 : REREAD_DELAY_MS).unref()
  }

  #install(vxlan: OwnVxlan): void {
    const deletion = this.#installed ? [DELETION] : []
    this.#installed ??= {
      vxlan,
      owner: NetfilterSocket.open(HOST_NAMESPACE),
      poll: new Timer(systemClock, () => hasLegacyTables(this.#wanted!) && this.#stop()),
    }
    if (!this.#installed.poll.isPending) this.#installed.poll.repeat(LEGACY_POLL_MS)
    this.#installed.vxlan = vxlan
    this.#installed.owner.commit([...deletion, ...creationOf(untrackedTable(vxlan), true)], FAMILY_INET)
  }

  #remove(): void {
    if (this.#installed === null) return
    const { owner, poll } = this.#installed
    this.#installed = null
    poll.close()
    // Closing the socket would remove the table too, but only after a grace period.
    tryOr(undefined, () => owner.commit([DELETION], FAMILY_INET))
    owner.release()
  }

  #stop(): void {
    this.#remove()
    this.#stopWatching?.()
    this.#stopWatching = null
  }
}

function hasLegacyTables({ local }: OwnVxlan): boolean {
  return legacyTables(familyOf(local)).length > 0
}
