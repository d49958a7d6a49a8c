/** Checks the records and zones of the file's networks: each exists as the file has it, and a record resolves. */
import { familyOf } from "../../../model/addresses/ip.ts"
import { WILDCARD } from "../../../model/dns/domain.ts"
import type { NameSpec } from "../../../model/dns/name.ts"
import { describeName } from "../../../model/dns/settings.ts"
import { DNS_PREFIX } from "../../../model/services/selector.ts"
import type { Check, Findings } from "../check.ts"
import type { VerifyContext } from "../context.ts"
import { lookUpFrom } from "../outside-names.ts"

const ANSWER_TIMEOUT_MS = 5_000

export function nameChecks(context: VerifyContext): Check[] {
  return (context.topology.names ?? []).map((wanted) => ({
    name: `${wanted.network}: the name ${wanted.name}`,
    run: (findings) => checkName(context, wanted, findings),
  }))
}

async function checkName({ hosts, workloads }: VerifyContext, wanted: NameSpec, findings: Findings): Promise<void> {
  const found = hosts[0]!.names.find(({ network, name }) => network === wanted.network && name === wanted.name)
  if (!found) return findings.fail("it is missing; `ovl lab up` adds it")
  const present = describeName(found)
  const expected = describeName(wanted)
  findings.expect(present === expected, present, `it is ${present}, not ${expected}`)
  // A workload with further networks may get another network's record of this name.
  const client = workloads.find(
    ({ network, endpoints, hasFirewall }) => network.name === found.network && endpoints.length === 1 && !hasFirewall,
  )
  if (!client || !found.addresses?.some((each) => familyOf(each) === 4)) return
  const answer = await lookUpFrom(client, DNS_PREFIX + found.name.replace(WILDCARD, "_."), ANSWER_TIMEOUT_MS)
  const address = answer?.address ?? "no address"
  const outcome = `${client.name} gets ${address}`
  findings.expect(found.addresses.includes(address), outcome, `${outcome}, not ${found.addresses.join(", ")}`)
}
