/** The process that holds a host's tables through a flush while no daemon runs. */
import type { TestHost } from "./host.ts"

/** Returns the pids of the keepers in the host's network namespace. */
export function keepersOf(machine: TestHost): string[] {
  return machine.sh("pgrep --ns $$ --nslist net -fx 'sleep 1870031979'; true").split("\n").filter(Boolean)
}
