/** What `ovl doctor` says of a host's firewall and paths. */
import type { DoctorCheck, DoctorView } from "../../src/model/diagnostics/doctor.ts"
import type { TestNode } from "./cluster.ts"

const TIMEOUT_MS = 90_000

/** Returns the warnings and failures of the checks `firewall...` and `firewalld`. */
export function firewallComplaints(node: TestNode, options = ""): DoctorCheck[] {
  const { checks }: DoctorView = JSON.parse(node.try(`doctor --json ${options}`, { timeoutMs: TIMEOUT_MS }).stdout)
  return checks.filter(({ name, level }) => name.startsWith("firewall") && ["warning", "failed"].includes(level))
}

/** Runs the hints in a shell of the node's host, as a user pastes them. */
export function pasteHints({ machine }: TestNode, checks: readonly DoctorCheck[]): void {
  for (const { hint } of checks) machine.run(["sh", "-ec", hint], { timeoutMs: TIMEOUT_MS })
}

/** True if the probes that `ovl doctor` sends now pass from this node to the other, and back. */
export function probesPass(node: TestNode, other: TestNode): boolean {
  const { checks }: DoctorView = JSON.parse(node.try("doctor --json", { timeoutMs: TIMEOUT_MS }).stdout)
  const ways = [`way ${node.name} -> ${other.name}`, `way ${other.name} -> ${node.name}`]
  return ways.every((way) => checks.find(({ name }) => name === way)?.level === "ok")
}
