/** Reports how full the table of tracked connections is in each network with services, rules or flows. */
import { tryOr } from "../../../base/errors.ts"
import { hiddenNamespace } from "../../../model/kernel/dataplane.ts"
import { needsBridgeFilter } from "../../../overlay/service-networks.ts"
import { tenantField } from "../../../model/tenants/tenant.ts"
import type { AgentContext, Component } from "../../components.ts"
import { newProblem } from "../../../model/problem.ts"

const WARNING_SHARE = 0.9
/** This sysctl limits the tracked connections. It is set for the whole host, and applies to each namespace by itself. */
const MAX_KEY = "net.netfilter.nf_conntrack_max"
const COUNT_KEY = "net.netfilter.nf_conntrack_count"

export function trackedConnections(
  { kernel, clusterState }: Pick<AgentContext, "kernel" | "clusterState">,
  localNetworks: () => Iterable<string>,
): Component {
  const usage = () =>
    [...localNetworks()]
      .filter((id) => needsBridgeFilter(clusterState, id))
      .map((networkId) => {
        const netns = hiddenNamespace(networkId)
        const read = (key: string) => Number(tryOr(null, () => kernel.diagnostics.sysctl(netns, key)))
        const tenant = clusterState.networks.get(networkId)?.tenant
        return {
          network: clusterState.nameOf("networks", networkId),
          tenant,
          count: read(COUNT_KEY),
          max: read(MAX_KEY),
        }
      })
  return {
    problems: () =>
      usage()
        .filter(({ count, max }) => max > 0 && count >= max * WARNING_SHARE)
        .map(({ network, tenant, count, max }) => {
          const message = `network ${network} tracks ${count} connections on this node; beyond ${max}, new ones are dropped`
          const hint = `sysctl -w ${MAX_KEY}=${max * 2}`
          return newProblem("conntrack_full", { message, symptom: message, hint, tenant })
        }),
    measures() {
      const all = usage()
      const perNetwork = (name: string, help: string, field: "count" | "max") => {
        const values = all.map((each) => [{ network: each.network, ...tenantField(each.tenant) }, each[field]] as const)
        return { name, type: "gauge", help, values } as const
      }
      if (all.length === 0) return []
      return [
        perNetwork("ovl_tracked_connections", "Tracked connections of a network on this node", "count"),
        perNetwork("ovl_tracked_connections_limit", "Tracked connections beyond which new ones are dropped", "max"),
      ]
    },
  }
}
