/**
 * A later plugin of the chain, such as `tuning`, may give the interface another MAC. The endpoint takes it over, so that
 * frames find it and pass anti-spoofing. A MAC that the container sets later is not taken over.
 */
import { messageOf } from "../../base/errors.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { requireFeature } from "../../model/features.ts"
import type { ContainerHost } from "../containers/container-attachments.ts"

/** Pauses between the reads of the MAC after ADD. No call tells a plugin that its chain has ended. */
const MAC_CHECK_PAUSES_MS = [50, 50, 100, 200, 400, 800, 1_600, 3_200]
const OTHER_NODES_WAIT_MS = 1_000

/** Call after ADD. Returns at once. */
export function watchChainedMac(host: ContainerHost, id: string, [pause, ...later] = MAC_CHECK_PAUSES_MS): void {
  if (pause === undefined) return
  const check = async () => {
    const endpoint = host.node.catalog.endpoints.get(id)
    if (!endpoint) return
    try {
      const mac = host.dataplane.observeInterface(endpoint)?.mac ?? endpoint.mac
      if (mac === endpoint.mac) watchChainedMac(host, id, later)
      else await adoptMac(host, endpoint, mac)
    } catch (error) {
      host.log.warn("cannot take over a container's MAC", { endpoint: endpoint.name, why: messageOf(error) })
    }
  }
  setTimeout(check, pause).unref()
}

/** Errors: nodes_too_old, mac_invalid, mac_taken, and those of the cluster. */
export async function adoptMac(
  { node, dataplane }: ContainerHost,
  { id, networkId }: EndpointRecord,
  mac: string,
): Promise<void> {
  requireFeature(node.catalog, "changed_macs", `MAC ${mac} of a later plugin`)
  const { revision } = await node.cluster.updateEndpoints([{ id, mac }])
  // The other nodes first: a peer that answers the container earlier would keep the former MAC in its ARP cache.
  const others = node.cluster.awaitProgrammed({ networkIds: [networkId], revision, timeoutMs: OTHER_NODES_WAIT_MS })
  await dataplane.applyChangedRecords(Promise.all([others, node.waitForRevision(revision)]))
}
