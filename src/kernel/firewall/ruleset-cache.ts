/**
 * Skips the comparison of rules that have not changed since they last matched. nf_tables counts the transactions of each
 * namespace (the generation in `nft monitor`). Reading that number takes microseconds; comparing the anti-spoof rules of
 * a thousand ports, or running iptables-save, takes milliseconds.
 */
import { nullOnErrno } from "../../linux/errno.ts"
import { namespaceId, NO_NAMESPACE } from "../../linux/namespaces.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import { NetfilterSocket, UNSUPPORTED } from "../../netlink/nfnetlink.ts"

export class RulesetCache {
  /** By namespace: its identity, its generation and the state that its rules matched. */
  private readonly matched = new Map<NamespacePath, { generation: string; wanted: unknown }>()

  /** True if the rules match `wanted`: unchanged since the last match, or by `compare`. Do not change `wanted` later. */
  matches(ns: NamespacePath, wanted: unknown, compare: () => boolean): boolean {
    const remember = this.lookUp(ns, wanted)
    if (remember === "matches") return true
    const isMatch = compare()
    if (isMatch) remember()
    return isMatch
  }

  /** As `matches`, in two parts: unless the rules are known to match, compare them, and call the result if they do. */
  lookUp(ns: NamespacePath, wanted: unknown): "matches" | (() => void) {
    // Read before the comparison: a change during it has a higher generation.
    const generation = generationOf(ns)
    const last = this.matched.get(ns)
    if (last?.generation === generation && Bun.deepEquals(last.wanted, wanted)) {
      // Identical parts are not compared further the next time.
      last.wanted = wanted
      return "matches"
    }
    this.matched.delete(ns)
    return () => {
      if (generation !== null) this.matched.set(ns, { generation, wanted })
    }
  }

  /** Drops the entry of a namespace that is deleted. */
  forget(ns: NamespacePath): void {
    this.matched.delete(ns)
  }
}

/** The generation with the namespace's identity; null if the kernel has no nf_tables or the namespace is gone. */
function generationOf(ns: NamespacePath): string | null {
  return nullOnErrno([...UNSUPPORTED, ...NO_NAMESPACE], () => {
    const { dev, ino } = ns === HOST_NAMESPACE ? namespaceId() : namespaceId(ns)
    const generation = NetfilterSocket.use(ns, (socket) => socket.generation())
    return generation === null ? null : `${dev}:${ino} ${generation}`
  })
}
