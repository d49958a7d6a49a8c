/** A member that fails in one address family stays passing, so a service can lose a family without losing a member. */
import type { Family } from "../addresses/ip.ts"

/** The family in which no member passes, although some do in the other. */
export function lostFamily(members: readonly { health: string; failsIn?: Family }[]): Family | undefined {
  const families = new Set(members.filter(({ health }) => health === "passing").map(({ failsIn }) => failsIn))
  return families.size === 1 ? [...families][0] : undefined
}
