/**
 * Reports that the administrator's rules in OVL-USER have vanished. ovl restores its own rules after a reload of the
 * firewall or a reboot, which opens the ports that the lost rules have restricted.
 */
import { existsSync } from "node:fs"
import * as z from "zod"
import { shellWord } from "../../base/shell-word.ts"
import type { Family } from "../../model/addresses/ip.ts"
import { USER_CHAIN, type UserRulesReading } from "../../model/kernel/firewall.ts"
import type { Problem } from "../../model/nodes/node.ts"
import type { Component } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"

const savedSchema = z.array(z.object({ family: z.literal([4, 6]), count: z.int() }))
const FAMILIES = [4, 6] as const

export class UserRules implements Component {
  readonly #file: StateFile<z.infer<typeof savedSchema>>
  /** The number of rules that the chain should have, and the number that it had at the last reading. */
  readonly #expected = { 4: 0, 6: 0 }
  readonly #found: Partial<Record<Family, number>> = {}
  /** True if the file existed after the last write. Its removal since then accepts the rules as they are. */
  #isSaved: boolean

  constructor(private readonly stateFiles: StateFiles) {
    this.#file = stateFiles.open(STATE_FILES.userRules, savedSchema)
    const saved = this.#file.load()
    for (const { family, count } of saved ?? []) this.#expected[family] = count
    this.#isSaved = saved !== null
  }

  /** Rules that go while ovl's own stay in place were deleted on purpose, and are no longer expected. */
  follow({ family, count, wasReloaded }: UserRulesReading): void {
    this.#acceptIfRemoved()
    const [expected, hadLoss] = [this.#expected[family], this.#hasLoss(family)]
    this.#found[family] = count
    if (count === expected || (count < expected && hadLoss)) return
    if (count < expected && wasReloaded)
      return this.stateFiles.log.warn(`rules in ${USER_CHAIN} have vanished`, { family, before: expected, now: count })
    this.#expected[family] = count
    this.#save()
  }

  problems(): Problem[] {
    this.#acceptIfRemoved()
    return FAMILIES.filter((family) => this.#hasLoss(family)).map((family) => ({
      code: "user_rules_lost",
      level: "warning",
      message: `your IPv${family} rules in ${USER_CHAIN} have vanished (${this.#found[family]} of ${this.#expected[family]} left): what they restricted is open`,
      hint: `add them again, or use --publish-from, which lasts; \`rm ${shellWord(this.#file.path)}\` accepts the present rules`,
    }))
  }

  #hasLoss(family: Family): boolean {
    return (this.#found[family] ?? Number.POSITIVE_INFINITY) < this.#expected[family]
  }

  #acceptIfRemoved(): void {
    if (!this.#isSaved || existsSync(this.#file.path)) return
    for (const family of FAMILIES) this.#expected[family] = this.#found[family] ?? 0
    this.#save()
  }

  #save(): void {
    const counts = FAMILIES.map((family) => ({ family, count: this.#expected[family] })).filter(
      ({ count }) => count > 0,
    )
    this.#file.trySave(counts.length > 0 ? counts : null)
    this.#isSaved = existsSync(this.#file.path)
  }
}
