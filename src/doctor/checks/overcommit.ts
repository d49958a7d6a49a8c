/** Checks whether the kernel charges the memory that ovl's processes map without using it. */
import { readFileSync } from "node:fs"
import { DAEMON_MEMORY } from "../../base/runtime-memory.ts"
import { isOvercommitStrict } from "../../linux/host/overcommit.ts"
import { type Check, type Finding, ok, warning } from "../check.ts"

export const overcommit: Check = {
  name: "memory overcommit",
  run: () => [overcommitFinding(isOvercommitStrict(), readFileSync("/proc/meminfo", "utf8"))],
}

/** Exported for tests, which cannot change a setting of the whole machine. */
export function overcommitFinding(isStrict: boolean, meminfo: string): Finding {
  if (!isStrict) return ok("allowed, so unused mappings cost nothing")
  const limitGib = Number(/^CommitLimit:\s+(\d+) kB/m.exec(meminfo)?.[1]) / 2 ** 20
  const variables = Object.entries(DAEMON_MEMORY).map(([name, value]) => `${name}=${value}`)
  return warning(
    `vm.overcommit_memory is 2: a running ovl command takes up to 6 GiB of the commit limit of ${limitGib.toFixed(1)} GiB, ` +
      "so allocations of other programs can fail; the daemon takes about 1.3 GiB, and each detached workload 0.2 GiB",
    `raise the limit with swap or vm.overcommit_ratio, or make commands as small as the daemon: export ${variables.join(" ")}`,
  )
}
