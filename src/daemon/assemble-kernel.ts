/** Creates the parts of the agent that program the kernel and watch it. */
import type { AgentContext } from "../agent/components.ts"
import { DataPlane, type DataPlaneOptions } from "../agent/dataplane/dataplane.ts"
import { DriftWatch } from "../agent/dataplane/drift-watch.ts"
import { LoopbackPortProxy } from "../agent/endpoints/loopback-port-proxy.ts"
import { emitRepairEvents } from "../agent/events/event-bus.ts"
import type { StateFiles } from "../agent/host/state-file.ts"
import { OwnRoutes } from "../agent/routing/own-routes.ts"
import { MtuMonitor } from "../agent/underlay/mtu-monitor.ts"
import { daemonAction } from "../linux/host/installed-service.ts"
import { nodeUsesTunnel } from "../model/tunnel/usage.ts"
import type { AgentOptions } from "./agent-options.ts"

interface Dependencies extends Pick<DataPlaneOptions, "onReconciled" | "onRenamed" | "onAttached"> {
  options: Pick<AgentOptions, "listenForNames" | "egressSubnet" | "storedSubnets">
  stateFiles: StateFiles
  /** Called before the host's firewall is compared, because another program may have changed it. */
  onRulesChanged(): void
}

export type KernelParts = ReturnType<typeof assembleKernel>

/** Whether `OVL_REPAIRS=off` is set. Kernel changes by other programs then stay, so that they can be studied. */
export function repairsAreOff(): boolean {
  return process.env.OVL_REPAIRS === "off"
}

/**
 * Returns why the fast path is off, or null. Without repairs, the fast path would hide faults in the bridge, and
 * would not notice the tables of other programs.
 */
function fastPathOffBecause(): string | null {
  if (repairsAreOff()) return "OVL_REPAIRS is off"
  return process.env.OVL_SHORTCUT === "off" ? "OVL_SHORTCUT is off" : null
}

export function assembleKernel(
  context: AgentContext,
  { options, stateFiles, onReconciled, onRenamed, onAttached, onRulesChanged }: Dependencies,
) {
  const { clusterState, events } = context
  const loopbackPorts = options.listenForNames && new LoopbackPortProxy(context)
  const ownRoutes = new OwnRoutes(stateFiles)
  const dataplane = new DataPlane({
    ...context,
    egressSubnet: options.egressSubnet,
    storedSubnets: options.storedSubnets,
    restartAdvice: () => daemonAction("restart"),
    ownRoutes: ownRoutes.ids,
    keepSidePrefixes: (found, peers) => ownRoutes.keepSidePrefixes(found, peers),
    onReconciled,
    onRenamed,
    onAttached,
    repairsOff: repairsAreOff(),
    fastPathOffBecause: fastPathOffBecause(),
    onRepair: (repair) => emitRepairEvents(repair, events),
    onPublished: (ports) =>
      loopbackPorts?.update(ports, ports.length > 0 && nodeUsesTunnel(clusterState, context.nodeId)),
  })
  const { networks, drift, removals } = dataplane
  const underlay = new MtuMonitor(context)
  const watch = new DriftWatch({
    ...context,
    namespaces: () => networks.watchedNamespaces(),
    removals,
    isPaused: () => drift.isPaused,
    check: (namespaces, rules, egressPorts) => {
      if (rules) onRulesChanged()
      return drift.checkNamespaces(namespaces, rules, egressPorts)
    },
    checkAll: () => drift.checkAll(),
  })
  watch.onHostChange(() => underlay.hostChanged())
  return { dataplane, loopbackPorts, underlay, watch, ownRoutes }
}
