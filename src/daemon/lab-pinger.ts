/** Adds to the result of a ping in a lab the injected fault that caused its loss. */
import type { NodeApi } from "../agent/node-api.ts"
import type { FaultView } from "../lab/faults/fault.ts"
import { withCausingFault } from "../lab/faults/ping-faults.ts"
import type { Sites } from "../lab/sites/reach.ts"
import type { ClusterState } from "../model/cluster-state.ts"
import { isAnswered } from "../model/diagnostics/ping-statistics.ts"
import type { PingView } from "../model/diagnostics/ping.ts"
import { DEFAULT_TENANT } from "../model/tenants/tenant.ts"

type LabPinger = NodeApi["pinger"]

/** Wraps the pinger so that lost pings name the lab's fault. `faultsNow` is called only after a ping was lost. */
export function withFaultsOfPings(
  pinger: LabPinger,
  faultsNow: () => FaultView[],
  clusterState: () => ClusterState,
  sitesNow: () => Sites | undefined,
): LabPinger {
  const explained = (views: PingView[], tenant = DEFAULT_TENANT) => {
    const faults = views.every(isAnswered) ? [] : faultsNow()
    if (faults.length === 0) return views
    const sites = sitesNow()
    return views.map((view) => withCausingFault(view, faults, clusterState().of(tenant), sites))
  }
  return {
    async ping(request, tenant, share, onLine = () => {}) {
      const plain = await pinger.ping(request, tenant, share, (line) => "view" in line || onLine(line))
      const view = explained([plain], tenant)[0]!
      onLine({ view })
      return view
    },
    async pingNetwork(reference, request, tenant, share) {
      const view = await pinger.pingNetwork(reference, request, tenant, share)
      return { ...view, pairs: explained(view.pairs, tenant) }
    },
  }
}
