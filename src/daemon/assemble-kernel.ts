/** Creates the parts of the agent that program the kernel and watch it. */
import { DataPlane } from "../agent/dataplane/dataplane.ts"
import { DriftWatch } from "../agent/dataplane/drift-watch.ts"
import { LoopbackPortProxy } from "../agent/endpoints/loopback-port-proxy.ts"
import { emitRepairEvents } from "../agent/events/event-bus.ts"
import { OwnRoutes } from "../agent/routing/own-routes.ts"
import { TlsLinkManager } from "../agent/tunnel/tls-link-manager.ts"
import { TunnelManager } from "../agent/tunnel/tunnel-manager.ts"
import { MtuMonitor } from "../agent/underlay/mtu-monitor.ts"
import { clusterUsesTunnel } from "../model/tunnel/paths.ts"
import type { Common } from "./agent-options.ts"

/** The callbacks by which the agent's parts that program the kernel reach parts that are created after them. */
interface Callbacks {
  onReconciled(): void
  onRenamed(id: string, before: string, after: string): void
  onAttached(): void | Promise<void>
  askDaemons(nodeIds: readonly string[]): Promise<string[]>
}

export type KernelParts = ReturnType<typeof createKernelParts>

/** Whether `OVL_REPAIRS=off` is set. Kernel changes by other programs then stay, so that they can be studied. */
export function repairsAreOff(): boolean {
  return process.env.OVL_REPAIRS === "off"
}

/**
 * Returns why the fast path is off, or undefined. Without repairs, the fast path would hide faults in the bridge, and
 * would not notice the tables of other programs.
 */
function fastPathOffBecause(): string | undefined {
  if (repairsAreOff()) return "OVL_REPAIRS is off"
  return process.env.OVL_SHORTCUT === "off" ? "OVL_SHORTCUT is off" : undefined
}

/** Creates the parts that program the kernel and watch it. Without `listenForNames` no tunnel is created. */
export function createKernelParts(common: Common, { askDaemons, onReconciled, onRenamed, onAttached }: Callbacks) {
  const { listenForNames, connectServer, clusterState, events } = common
  const loopbackPorts = listenForNames && new LoopbackPortProxy(common)
  const { nodeId, serviceTracker, cluster, kernel, clock, log, egressSubnet, storedSubnets } = common
  const ownRoutes = new OwnRoutes(common.stateFiles)
  const dataplane = new DataPlane({
    nodeId,
    clusterState,
    serviceTracker,
    cluster,
    kernel,
    clock,
    log,
    egressSubnet,
    storedSubnets,
    ownRoutes: ownRoutes.ids,
    onReconciled,
    onRenamed,
    onAttached,
    repairsOff: repairsAreOff(),
    fastPathOffBecause: fastPathOffBecause(),
    onRepair: (repair) => emitRepairEvents(repair, events),
    onPublished: (ports) => loopbackPorts?.update(ports, ports.length > 0 && clusterUsesTunnel(clusterState)),
  })
  const links = connectServer && new TlsLinkManager({ ...common, connectServer })
  const tunnel = listenForNames && links ? new TunnelManager({ ...common, askDaemons, links, dataplane }) : undefined
  const underlay = new MtuMonitor(common)
  const watch = new DriftWatch({
    ...common,
    namespaces: () => dataplane.networks.watchedNamespaces(),
    removals: dataplane.removals,
    isPaused: () => dataplane.drift.isPaused,
    check: (namespaces, rules, egressPorts) => {
      if (rules) tunnel?.hostChanged()
      return dataplane.drift.checkNamespaces(namespaces, rules, egressPorts)
    },
    checkAll: () => dataplane.drift.checkAll(),
  })
  watch.onHostChange(() => underlay.hostChanged())
  watch.onHostChange(() => tunnel?.hostChanged())
  return { dataplane, links, tunnel, loopbackPorts, underlay, watch, ownRoutes }
}
