/**
 * Watches what later plugins of a CNI chain do after ADD. No call tells a plugin that its chain has ended, so the
 * kernel is polled for some seconds. The endpoint takes over a new MAC, such as `tuning`'s, so that frames find it and
 * pass anti-spoofing. Ports that `portmap` publishes lead nowhere, and are reported.
 */
import { messageOf } from "../../base/errors.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { ContainerHost } from "../containers/container-attachments.ts"
import { ignoredOptions } from "../containers/options/option-checks.ts"
import { CHAINED_MAC, CHAINED_PORTS } from "../containers/options/option-table.ts"

/**
 * The pauses between the polls of the container's MAC after ADD. The firewall rules of `portmap` are polled less often:
 * with iptables-legacy, each such poll starts a process.
 */
const MAC_CHECK_PAUSES_MS = [50, 50, 100, 200, 400, 800, 1_600, 3_200]
const PORTMAP_CHECK_PAUSES_MS = [1_000, 5_400]
const OTHER_NODES_WAIT_MS = 1_000

/** Starts to poll for the changes of later plugins, and returns at once. Call after ADD. */
export function watchLaterPlugins(host: ContainerHost, added: EndpointRecord, configName: string): void {
  /** Calls `check` after each pause, until it returns true or the endpoint is gone. */
  async function poll(pauses: readonly number[], check: (endpoint: EndpointRecord) => boolean | Promise<boolean>) {
    for (const pause of pauses) {
      await new Promise((resolve) => setTimeout(resolve, pause).unref())
      const endpoint = host.node.clusterState.endpoints.get(added.id)
      try {
        if (!endpoint || (await check(endpoint))) return
      } catch (error) {
        host.log.warn("cannot follow a later CNI plugin", { endpoint: added.name, why: messageOf(error) })
      }
    }
  }
  void poll(MAC_CHECK_PAUSES_MS, (endpoint) => endpoint.mac !== added.mac || followMac(host, endpoint))
  void poll(PORTMAP_CHECK_PAUSES_MS, (endpoint) => reportPortmap(host, endpoint, configName))
}

async function followMac(host: ContainerHost, endpoint: EndpointRecord): Promise<boolean> {
  const mac = host.dataplane.interfaces.observe(endpoint)?.mac ?? endpoint.mac
  if (mac === endpoint.mac) return false
  await adoptMac(host, endpoint, mac)
  return true
}

/**
 * Stores the MAC that a later plugin has set in the endpoint's record. A failure is also reported in `ovl status`.
 * Errors: mac_invalid, mac_taken, and the cluster's errors.
 */
export async function adoptMac(host: ContainerHost, { id, networkId }: EndpointRecord, mac: string): Promise<void> {
  const { node, dataplane, optionWarnings } = host
  let revision: number
  try {
    revision = (await node.cluster.updateEndpoints([{ id, mac }])).revision
  } catch (error) {
    optionWarnings.replace(id, CHAINED_MAC, `${messageOf(error)}; the container's frames are dropped`)
    throw error
  }
  optionWarnings.replace(id, CHAINED_MAC, null)
  // The other nodes apply the new MAC before this node does. A peer that answered the container earlier would keep the
  // former MAC in its ARP cache.
  const others = node.cluster.awaitProgrammed({ networkIds: [networkId], revision, timeoutMs: OTHER_NODES_WAIT_MS })
  await dataplane.reconciler.applyChangedRecords(Promise.all([others, node.waitForRevision(revision)]))
}

function reportPortmap({ kernel, optionWarnings }: ContainerHost, endpoint: EndpointRecord, configName: string) {
  if (endpoint.ip === null) return false
  const attachment = { configName, containerId: endpoint.owner!.id, address: bareIp(endpoint.ip) }
  if (!kernel.diagnostics.hasPortmapRules(attachment)) return false
  for (const { option, why } of ignoredOptions("cni", { [CHAINED_PORTS]: "" }, {}))
    optionWarnings.replace(endpoint.id, option, why)
  return true
}
