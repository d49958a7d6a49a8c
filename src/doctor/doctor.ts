/** `ovl doctor`: runs all checks in the order of the output. */
import type { DoctorCheck, DoctorView } from "../model/diagnostics/doctor.ts"
import { type Check, runCheck } from "./check.ts"
import { bootOrder } from "./checks/boot-order.ts"
import { clock, daemon, jumboFrames, tunnel } from "./checks/cluster.ts"
import { overcommit } from "./checks/overcommit.ts"
import { paths } from "./checks/paths.ts"
import { cniRuntimes, containerRuntimes, docker } from "./checks/container-runtimes.ts"
import { egress } from "./checks/egress.ts"
import { firewalld, foreignRules, iptablesVariant } from "./checks/firewall.ts"
import { inheritedForwarding } from "./checks/forwarding.ts"
import { functions } from "./checks/functions.ts"
import { kernelOptions } from "./checks/kernel-options.ts"
import { leftOvers, removeLeftOvers } from "./checks/left-overs.ts"
import { dataDirectory, neighbourTables, rights, temporaryDirectory, versions } from "./checks/host.ts"
import { DoctorContext, type DoctorContextOptions } from "./context.ts"
import { address, routes } from "./checks/addresses.ts"
import { ports } from "./checks/ports.ts"
import { publishedPorts } from "./checks/published-ports.ts"

/** All checks, in the order of the output. */
const CHECKS: readonly Check[] = [
  rights,
  versions,
  kernelOptions,
  address,
  ports,
  temporaryDirectory,
  dataDirectory,
  iptablesVariant,
  foreignRules,
  firewalld,
  routes,
  neighbourTables,
  overcommit,
  leftOvers,
  daemon,
  functions,
  clock,
  egress,
  publishedPorts,
  inheritedForwarding,
  paths,
  jumboFrames,
  tunnel,
  docker,
  containerRuntimes,
  cniRuntimes,
  bootOrder,
]

export interface DoctorOptions extends DoctorContextOptions {
  /** Whether to remove what a dead daemon left behind, before the checks run. */
  fix: boolean
}

/**
 * Runs all checks. It changes nothing unless `fix` is set, in which case it can throw workloads_running (conflict) and
 * the kernel's errors.
 */
export async function runDoctor(options: DoctorOptions): Promise<DoctorView> {
  const removed = options.fix ? fix(options) : []
  using context = new DoctorContext(options)
  const checks: DoctorCheck[] = []
  for (const check of CHECKS) checks.push(...(await runCheck(check, context)))
  const count = (level: DoctorCheck["level"]) => checks.filter((check) => check.level === level).length
  const sums = { passed: count("ok"), warnings: count("warning"), failed: count("failed"), skipped: count("skipped") }
  return { checks, ...sums, removed }
}

function fix(options: DoctorOptions): string[] {
  using context = new DoctorContext(options)
  return removeLeftOvers(context)
}
