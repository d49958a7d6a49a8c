/**
 * Reports that the administrator's rules in OVL-USER have vanished. ovl restores its own rules after a reload of the
 * firewall or a reboot, which opens the ports that the lost rules have restricted.
 */
import { existsSync } from "node:fs"
import * as z from "zod"
import { shellWord } from "../../base/shell-word.ts"
import { USER_CHAIN, type UserRulesReading } from "../../model/kernel/firewall.ts"
import { FAMILIES } from "../../packets/fields.ts"
import type { Component } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

const savedSchema = z.array(z.object({ family: z.literal([4, 6]), rules: z.array(z.string()) }))
/** The most lost rules that are remembered in each family. Each reload may lose others. */
const LOST_MAX = 1_024

export class UserRules implements Component {
  readonly #file: StateFile<z.infer<typeof savedSchema>>
  /** The fingerprints of the chain's rules at the last reading, or from the file before the first one. */
  readonly #present = { 4: new Set<string>(), 6: new Set<string>() }
  readonly #lost = { 4: new Set<string>(), 6: new Set<string>() }

  constructor(private readonly stateFiles: StateFiles) {
    this.#file = stateFiles.open(STATE_FILES.userRules, savedSchema, { content: () => this.#content() })
    for (const { family, rules } of this.#file.load() ?? []) this.#present[family] = new Set(rules)
  }

  /** Rules that go while ovl's own stay in place were deleted on purpose, and are not missed. */
  follow({ family, fingerprints, wasReloaded }: Omit<UserRulesReading, "hasDockerFilters">): void {
    this.#acceptIfRemoved()
    const before = this.#present[family]
    const found = new Set(fingerprints)
    const vanished = wasReloaded ? [...before.difference(found)] : []
    if (vanished.length > 0)
      this.stateFiles.log.warn(`rules in ${USER_CHAIN} have vanished`, { family, count: vanished.length })
    this.#lost[family] = new Set([...vanished, ...this.#lost[family].difference(found)].slice(0, LOST_MAX))
    this.#present[family] = found
    if (before.symmetricDifference(found).size > 0) this.#file.changed()
  }

  problems(): Problem[] {
    this.#acceptIfRemoved()
    return FAMILIES.filter((family) => this.#lost[family].size > 0).map((family) =>
      newProblem("user_rules_lost", {
        message: `${USER_CHAIN} has lost ${this.#lost[family].size} of your IPv${family} rules: what they restricted may be open`,
        hint: `add them again, or use --publish-from, which lasts; \`rm ${shellWord(this.#file.path)}\` accepts the present rules`,
      }),
    )
  }

  /** The administrator accepts the rules as they are by removing the file. */
  #acceptIfRemoved(): void {
    if (this.#file.isChanged || this.#content() === null || existsSync(this.#file.path)) return
    for (const family of FAMILIES) this.#lost[family].clear()
    this.#file.changed()
  }

  /** The file also has the lost rules, so that the next daemon misses them too. */
  #content(): z.infer<typeof savedSchema> | null {
    const all = FAMILIES.map((family) => ({ family, rules: [...this.#present[family], ...this.#lost[family]] }))
    return all.some(({ rules }) => rules.length > 0) ? all : null
  }
}
