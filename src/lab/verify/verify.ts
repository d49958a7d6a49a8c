/** `ovl lab verify`: runs all checks on a lab that is up. Changes nothing. */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { type Check, type LabCheck, type LabVerify, runChecks } from "./check.ts"
import { lockLab } from "../lock.ts"
import { LabPaths } from "../paths.ts"
import { resolveLabName } from "../list.ts"
import type { CheckProgress } from "../progress.ts"
import { egressChecks } from "./checks/egress.ts"
import { isolationChecks } from "./checks/isolation.ts"
import { kernelChecks } from "./checks/kernel.ts"
import { recordChecks } from "./checks/store.ts"
import { wireChecks } from "./checks/wire.ts"
import { openTestListeners, startResponder } from "./test-listeners.ts"
import { testListenersFor, expectationChecks } from "./checks/expectations.ts"
import { loadVerifyContext, type VerifyContext } from "./context.ts"
import { bareIp } from "../../model/addresses/ip.ts"

/**
 * `lab` may be undefined if only one lab is up. Errors: lab_not_found, lab_ambiguous, lab_busy (conflict), lab_inside.
 * Faults of the lab itself are failed checks, not errors.
 */
export async function labVerify(lab: string | undefined, progress: CheckProgress): Promise<LabVerify> {
  const paths = new LabPaths(resolveLabName(lab))
  using _lock = lockLab(paths)
  const checks = await allChecks(paths, progress)
  const failed = checks.filter((check) => !check.ok).length
  return { lab: paths.lab, passed: checks.length - failed, failed, checks }
}

async function allChecks(paths: LabPaths, progress: CheckProgress): Promise<LabCheck[]> {
  const run = async (step: string, checks: readonly Check[]) => {
    progress.step(step)
    const results = await runChecks(checks)
    if (results.some(({ ok }) => !ok)) progress.failed()
    return results
  }
  try {
    progress.step("reading the state of the nodes")
    const context = await loadVerifyContext(paths, topologyOf(paths))
    using _responders = await openResponders(context)
    // First and alone, so that the recording has no traffic of other checks.
    const wire = await run("reachability and VXLAN", wireChecks(context))
    const kernel = await run("isolation, kernel state and egress", [
      ...isolationChecks(context),
      ...kernelChecks(context),
      ...egressChecks(context),
    ])
    const records = await run("health and store", recordChecks(context))
    const expectations = expectationChecks(context)
    if (expectations.length === 0) return [...wire, ...kernel, ...records]
    using _ = await openTestListeners(testListenersFor(context))
    return [...wire, ...kernel, ...records, ...(await run("expectations of the file", expectations))]
  } catch (error) {
    progress.failed()
    return [{ name: "the lab is complete", ok: false, detail: asOvlError(error).message }]
  }
}

function topologyOf(paths: LabPaths) {
  const topology = paths.loadTopology()
  if (topology) return topology
  throw new OvlError("lab_incomplete", `lab ${paths.lab} was never completed`)
}

/** Starts all responders, or none if one fails. */
async function openResponders(context: VerifyContext): Promise<Disposable> {
  const { outside } = context
  const opened = await Promise.allSettled([
    ...[...context.workloads, ...context.hosts].map(({ netns, name }) => startResponder(netns, name)),
    ...context.workloads.flatMap(({ netns, name, endpoints }) =>
      endpoints.flatMap(({ endpoint }) => (endpoint.ip6 ? [startResponder(netns, name, bareIp(endpoint.ip6))] : [])),
    ),
    startResponder(outside.netns, outside.name, outside.address),
  ])
  using responders = new DisposableStack()
  for (const each of opened) if (each.status === "fulfilled") responders.use(each.value)
  for (const each of opened) if (each.status === "rejected") throw each.reason
  return responders.move()
}
