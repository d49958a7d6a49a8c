/** Lets the pings of a node in a lab name the lab's faults. */
import type { NodeApi } from "../agent/node-api.ts"
import type { FaultView } from "../lab/faults/fault.ts"
import { withCausingFault } from "../lab/faults/ping-faults.ts"
import type { Catalog } from "../model/catalog.ts"
import { isAnswered } from "../model/diagnostics/ping-statistics.ts"
import type { PingView } from "../model/diagnostics/ping.ts"
import { DEFAULT_TENANT } from "../model/tenant.ts"

type LabPinger = NodeApi["pinger"]

/** `faultsNow` is called only after a loss. */
export function withFaultsOfPings(pinger: LabPinger, faultsNow: () => FaultView[], catalog: () => Catalog): LabPinger {
  const explained = (views: PingView[], tenant = DEFAULT_TENANT) => {
    const faults = views.every(isAnswered) ? [] : faultsNow()
    return faults.length === 0 ? views : views.map((view) => withCausingFault(view, faults, catalog().of(tenant)))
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
