/** Checks for root and for the capabilities that root may lack in a container. */
import { readFileSync } from "node:fs"
import { missingCapabilities, OPTIONAL_CAPABILITIES } from "../../linux/process.ts"
import { type Check, type Finding, failed, ok, warning } from "../check.ts"

const IN_A_CONTAINER = "in a container, add them with --cap-add, or use --privileged"

export const rights: Check = {
  name: "rights",
  run({ options }): Finding[] {
    if (!options.isRoot)
      return [
        warning(
          "not root: a node needs root, and some checks are skipped",
          "run `ovl doctor` as root: sudo ovl doctor",
        ),
      ]
    return [rightsFinding(readFileSync("/proc/self/status", "utf8"))]
  },
}

/** Exported for tests. `status`: the text of /proc/self/status. */
export function rightsFinding(status: string): Finding {
  const missing = missingCapabilities(status)
  if (missing.length > 0) return failed(`root without ${missing.join(" and ")}: a node cannot run`, IN_A_CONTAINER)
  const missingOptional = missingCapabilities(status, OPTIONAL_CAPABILITIES)
  if (missingOptional.length > 0)
    return warning(
      `root without ${missingOptional.join()}: the node cannot answer probes of other nodes`,
      IN_A_CONTAINER,
    )
  return ok("root with the required capabilities")
}
