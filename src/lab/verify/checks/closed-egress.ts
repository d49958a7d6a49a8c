/** Checks closed egress with real packets: to the outside host, what a rule allows must pass, and nothing else. */
import { allowingEgressRule, type EgressRule, resolveEgressRule } from "../../../model/rules/egress.ts"
import { selects } from "../../../model/services/members.ts"
import { PARALLEL_REQUESTS_MAX, REPLY_TIMEOUT_MS, SILENCE_MS } from "../../limits.ts"
import { runLimited } from "../../run-limited.ts"
import { mayLeave, siteOf } from "../../sites/reach.ts"
import { onePort } from "../../sites/site.ts"
import { ownName } from "../../tenants.ts"
import { type Findings, type LabCheck, runChecks } from "../check.ts"
import { leavesByEgress, type VerifiedWorkload, type VerifyContext } from "../context.ts"
import { openTestListeners } from "../test-listeners.ts"
import { checkRulesExist, portsToProbe, send, stateOfServices } from "./rules.ts"

/** Returns the names of the networks that have closed egress in the file or in the cluster. */
export function networksWithClosedEgress({ topology, hosts }: VerifyContext): string[] {
  const networks = [...topology.networks, ...hosts[0]!.networks]
  return [...new Set(networks.filter(({ closedEgress }) => closedEgress).map(({ name }) => name))]
}

/** Checks one network at a time, because two networks may need the same listener. */
export async function checkClosedEgress(context: VerifyContext): Promise<LabCheck[]> {
  const results: LabCheck[] = []
  for (const network of networksWithClosedEgress(context)) {
    const name = `${network}: has closed egress, and only what its rules allow leaves`
    results.push(...(await runChecks([{ name, run: (findings) => checkNetwork(context, network, findings) }])))
  }
  return results
}

async function checkNetwork(context: VerifyContext, network: string, findings: Findings): Promise<void> {
  const { topology, outside } = context
  if (!context.hosts[0]!.networks.some(({ name, closedEgress }) => name === network && closedEgress))
    return findings.fail("its egress is open; `ovl lab up` closes it")
  checkRulesExist(context, network, findings)
  const clients = context.workloads
    .filter((each) => each.wanted.networks.includes(network) && !each.hasFirewall && leavesByEgress(context, each))
    .map((from) => ({ from, rules: rulesOf(context, from) }))
  const ports = portsToProbe(clients.flatMap(({ rules }) => rules)).flatMap(({ protocol, port }) =>
    protocol === "icmp" ? [] : { protocol, port, address: outside.address },
  )
  const probes = clients.flatMap(({ from, rules }) =>
    ports
      .filter(({ protocol, port }) => mayLeave(siteOf(topology, from.host.name), onePort(protocol, port)))
      .map((port) => ({ ...port, from, isAllowed: allowingEgressRule(rules, port) !== undefined })),
  )
  if (probes.length === 0)
    return findings.unknown("not tried: the lab has no workload and port with which to test closed egress")
  using _listeners = await openTestListeners(ports.map((port) => ({ ...outside, ...port })))
  await runLimited(probes, PARALLEL_REQUESTS_MAX, async (probe) => {
    const { from, address, protocol, port, isAllowed } = probe
    const what = `${from.name} to ${address} ${protocol} ${port}`
    // Silence shows a refusal only if the same request from the workload's node is answered.
    if (!(await send({ ...probe, from: from.host }, REPLY_TIMEOUT_MS)))
      return findings.unknown(`${what}: not tried, since ${from.host.name} gets no reply either`)
    const hasPassed = await send(probe, isAllowed ? REPLY_TIMEOUT_MS : SILENCE_MS)
    const packet = { from, to: address, port: { protocol, number: port } }
    if (hasPassed && !isAllowed) findings.fail(`${what}: passes without a rule`)
    if (isAllowed && !hasPassed)
      await findings.lost(`${what}: allowed, but no reply`, () => context.tracer.causeOf(packet))
  })
  const allowed = probes.filter(({ isAllowed }) => isAllowed).length
  findings.pass(`${allowed} allowed connections pass, ${probes.length - allowed} others do not`)
}

/** Returns the workload's current egress rules, including rules added by hand. */
function rulesOf(context: VerifyContext, { endpoints, wanted }: VerifiedWorkload): EgressRule[] {
  const clusterState = stateOfServices(context)
  return endpoints
    .filter(({ network }) => network.closedEgress)
    .flatMap(({ network, endpoint }) => {
      const client = { ...endpoint, workload: ownName(wanted) }
      const views = context.hosts[0]!.rules.filter((rule) => rule.network === network.name)
      const rules = views.flatMap((rule) => resolveEgressRule(clusterState, { ...rule, networkId: rule.network }) ?? [])
      return rules.filter(({ from }) => from.some((selector) => selects(selector, client)))
    })
}
