/** Warns that an attached host protects the subnets of secure networks only while ovl's tables exist. */
import { LAST_METRIC } from "../tunnel/addresses.ts"
import { newProblem, type Problem } from "../problem.ts"

/** `when` names the times without the tables. Returns no warning if there is no subnet. */
export function unencryptedHostWarnings(subnets: readonly string[], when: string): Problem[] {
  if (subnets.length === 0) return []
  const message = `${when}, this host sends packets for ${subnets.join(", ")} unencrypted by its default route`
  const commands = subnets.map((subnet) => `ip route add unreachable ${subnet} metric ${LAST_METRIC}`)
  const hint = `run now and at each boot: ${commands.join("; ")}`
  return [newProblem("host_unencrypted", { message, hint })]
}
