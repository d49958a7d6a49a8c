/**
 * The table `inet ovl-probes`, whose one rule logs the probes of VXLAN to the daemon. The rule runs behind the host's
 * firewall and changes no verdict, so a probe arrives exactly if a frame would. A raw socket gets the same packets, but
 * the kernel clones every frame for it. The table belongs to a socket (Linux 5.12), and ends with the daemon.
 *
 * The kernel applies IPsec policies only at a socket, after this rule. So the log ends when a policy drops a packet, and
 * begins again when none was dropped between two calls of `setWanted`. Each probe needs a reading of its own, since only
 * the counters show that a policy has dropped it.
 */
import { tryOr } from "../../base/errors.ts"
import { VXLAN_PORT } from "../../base/limits.ts"
import { isShortage, LinuxError } from "../../linux/errno.ts"
import type { DatagramReader } from "../../linux/runtime/readable.ts"
import { PROBE_WORDS } from "../../model/diagnostics/probe-packet.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { FAMILY_INET, NetfilterSocket } from "../../netlink/nfnetlink.ts"
import { logToGroup } from "../../netlink/nft-rules.ts"
import { UDP_HEADER_BYTES, uint32 } from "../../packets/fields.ts"
import { ipsecDrops } from "../causes/ipsec-causes.ts"
import type { ProbeLog, ProbeLogListener } from "../probes.ts"
import { chainAt, creationOf, deletionIfExists, deletionOf, type Table } from "../tables/table.ts"
import { LAST_PRIORITY } from "./forwarding-records.ts"
import { l4proto, payload } from "./matches.ts"
import { rule } from "./rule.ts"

const GROUP = VXLAN_PORT
const IS_PROBE = PROBE_WORDS.map(({ offset, value }) => payload("transport", UDP_HEADER_BYTES + offset, uint32(value)))
const RULE = rule([l4proto("udp"), ...IS_PROBE], { text: `log group ${GROUP}`, netlink: () => logToGroup(GROUP) })
const TABLE: Table = {
  family: "inet",
  name: "ovl-probes",
  chains: [chainAt("input", LAST_PRIORITY, [RULE])],
}

export class LinuxProbeLog implements ProbeLog {
  #listener: ProbeLogListener | null = null
  #isWanted = false
  /** A table that the kernel has refused is not sent again, because a refused transaction is slow. */
  #isRefused = false
  /** The count of `ipsecDrops` before the last attempt to begin the log. */
  #drops = ipsecDrops()
  #reader: DatagramReader | null = null
  #owner: NetfilterSocket | null = null

  listen(listener: ProbeLogListener | null): void {
    this.#stop()
    this.#listener = listener
    this.setWanted(this.#isWanted)
  }

  setWanted(isWanted: boolean): void {
    this.#isWanted = isWanted
    if (!isWanted) return this.#removeTable()
    if (this.#owner || this.#isRefused || !this.#listener) return
    const dropsBefore = this.#drops
    this.#drops = ipsecDrops()
    if (this.#drops !== dropsBefore) return
    const { bufferBytes, onPacket, onActive } = this.#listener
    try {
      this.#reader ??= NetfilterSocket.readLog(GROUP, bufferBytes, {
        onDatagram: (packet) => (ipsecDrops() === this.#drops ? onPacket(packet) : this.#stop()),
        onFailed: () => this.#stop(),
      })
      this.#owner = NetfilterSocket.open(HOST_NAMESPACE)
      // A saved rule set may have brought back the table without an owner.
      const deletion = deletionIfExists(this.#owner, TABLE)
      this.#owner.commit([...deletion, ...creationOf(TABLE, true)], FAMILY_INET)
      onActive(true)
    } catch (error) {
      this.#stop()
      if (!(error instanceof LinuxError)) throw error
      this.#isRefused = !isShortage(error)
    }
  }

  #removeTable(): void {
    const owner = this.#owner
    if (owner === null) return
    this.#owner = null
    this.#listener?.onActive(false)
    tryOr(undefined, () => owner.commit([deletionOf(TABLE)], FAMILY_INET))
    owner.release()
  }

  #stop(): void {
    this.#removeTable()
    this.#reader?.close()
    this.#reader = null
  }
}
