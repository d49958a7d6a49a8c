/** Finds changes of the rules of iptables-legacy, which the kernel does not report. */
import { runInBackground, type Steps } from "../../base/steps.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { hasIptables, saveLegacyRules, saveRules, usesLegacy } from "./iptables.ts"

export class LegacyRulesPoller {
  /**
   * The rules as last read, or null before the first reading. The first reading counts as a change, because the rules
   * may have changed since the watch began.
   */
  #text: string | null = null
  #isReading = false

  constructor(private readonly onChanged: () => void) {}

  /** Reads the rules in the background, unless the last reading still runs. ovl's own changes are reported too. */
  poll(): void {
    if (!this.#isReading) void runInBackground(this.#compare())
  }

  *#compare(): Steps<void> {
    const before = this.#text
    this.#isReading = true
    this.#text = yield* readRulesText()
    this.#isReading = false
    if (this.#text !== before) this.onChanged()
  }
}

/**
 * Returns all rules as text without counters and comments, which change by themselves. The text is empty without
 * iptables.
 */
function* readRulesText(): Steps<string> {
  try {
    let text = ""
    for (const family of FAMILIES) {
      if (hasIptables(family)) text += yield* saveRules(family)
      // ovl's rules may still be in iptables-legacy after the host has switched to iptables-nft.
      if (!usesLegacy(family)) text += yield* saveLegacyRules(family)
    }
    return text.replace(/^#.*$/gm, "").replace(/\[\d+:\d+\]/g, "")
  } catch {
    return ""
  }
}
