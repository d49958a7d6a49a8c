/** Finds the administrator's chain OVL-USER, which stays behind when ovl's rules move to another place. */
import type { Steps } from "../../base/steps.ts"
import type { Family } from "../../model/addresses/ip.ts"
import { USER_CHAIN } from "../../model/kernel/firewall.ts"
import { PLACES } from "./backends.ts"
import type { RulesPlace } from "./installed-rules.ts"

export interface UserChain {
  family: Family
  place: RulesPlace
  hasRules: boolean
  /** Whether ovl's other chains are in the same place. */
  isUsed: boolean
}

export function* userChains(): Steps<UserChain[]> {
  const found: UserChain[] = []
  for (const family of [4, 6] as const)
    for (const place of PLACES) {
      const chains = (yield* place.read(family)).get("filter")?.chains
      const rules = chains?.get(USER_CHAIN)
      if (chains && rules) found.push({ family, place, hasRules: rules.length > 0, isUsed: chains.size > 1 })
    }
  return found
}
