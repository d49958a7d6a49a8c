/** Creates the parts of the agent that observe this host's forwarding, and keep the operator's own rules for it. */
import type { AgentContext } from "../agent/components.ts"
import { ForwardingMonitor } from "../agent/forwarding/forwarding-monitor.ts"
import type { ProbeIds } from "../agent/forwarding/probe-tools.ts"
import { UserRules } from "../agent/forwarding/user-rules.ts"
import type { StateFiles } from "../agent/host/state-file.ts"
import type { CauseSearch } from "../agent/observations/cause-search.ts"
import type { NodeRequests } from "../agent/requests/node-requests.ts"
import type { Family } from "../model/addresses/ip.ts"
import type { AgentOptions } from "./agent-options.ts"
import type { KernelParts } from "./assemble-kernel.ts"

interface Dependencies {
  options: Pick<AgentOptions, "outsideTargets">
  stateFiles: StateFiles
  requests: NodeRequests
  causes: CauseSearch
  probeIds: ProbeIds
  kernel: KernelParts
}

export type ForwardingParts = ReturnType<typeof assembleForwarding>

export function assembleForwarding(
  context: AgentContext,
  { options, stateFiles, requests, causes, probeIds, kernel }: Dependencies,
) {
  const { dataplane, watch } = kernel
  const { outsideTargets } = options
  const dockerFilters = { 4: false, 6: false }
  const hasDockerFilters = (family: Family) => dockerFilters[family]
  const monitor = new ForwardingMonitor({
    ...context,
    requests,
    causes,
    probeIds,
    dataplane,
    outsideTargets,
    hasDockerFilters,
  })
  watch.onForeignChange(() => monitor.hostChanged())
  const userRules = new UserRules(stateFiles)
  context.kernel.watchUserRules((reading) => {
    userRules.follow(reading)
    dockerFilters[reading.family] = reading.hasDockerFilters
  })
  return { monitor, userRules }
}
