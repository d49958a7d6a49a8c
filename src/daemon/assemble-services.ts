/** Connects the parts that track the health of service members, and applies their findings to the kernel. */
import * as z from "zod"
import type { Checker } from "../agent/checks/checker.ts"
import { probe } from "../agent/checks/probes.ts"
import type { Component, Components } from "../agent/components.ts"
import type { DataPlane } from "../agent/dataplane/dataplane.ts"
import { STATE_FILES } from "../agent/host/data-files.ts"
import type { StateFiles } from "../agent/host/state-file.ts"
import { openProbeSocket, sendProbe } from "../agent/reachability/probe-socket.ts"
import { probeSource, type ProberOptions } from "../agent/reachability/prober.ts"
import type { LeaderContact } from "../agent/servers/leader-contact.ts"
import { HealthAnswers } from "../agent/services/health-answers.ts"
import { MemberChecks } from "../agent/services/member-checks.ts"
import { PeerWatch } from "../agent/services/peer-watch.ts"
import { TransitWatch } from "../agent/services/transit-watch.ts"
import { MemberWithdrawals } from "../agent/services/withdrawal.ts"
import type { WorkloadManager } from "../agent/workload/workload-manager.ts"
import { Timer } from "../base/clock.ts"
import type { ChangeBatch } from "../model/cluster-state.ts"
import type { Findings } from "../model/services/findings.ts"
import type { Common } from "./agent-options.ts"

/** The health of at most this many service members is computed and applied before other work gets a turn. */
const MEMBERS_PER_TURN_MAX = 768

interface Parts {
  dataplane: Pick<DataPlane, "presence" | "publishedPorts">
  checker: Checker
  workloads: Pick<WorkloadManager, "isPaused">
  stateFiles: StateFiles
  contact: Pick<LeaderContact, "isClusterStateCurrent">
  components: Pick<Components, "applyBatch">
  /** Whether this node can receive probe packets from the address. */
  canReceive: (address: string) => boolean
}

export function assembleServiceHealth(context: Common, parts: Parts) {
  const { dataplane, checker, stateFiles, contact, components, canReceive } = parts
  const { nodeId, clusterState, serviceTracker, cluster, clock, random, log } = context
  const concerned = new Set<string>()
  // Any number of service members is computed in one turn of the event loop until the cluster state is current. At that
  // moment the kernel is compared with the computed members, and an incomplete list could be behind the kernel.
  let membersMax = Number.POSITIVE_INFINITY
  // Changes in the health of service members are applied by a timer, because they also arise while a batch of changes
  // is being applied, and many at once.
  const refresh = new Timer(clock, () => {
    const { isBehind } = serviceTracker
    serviceTracker.refresh([...concerned], membersMax)
    concerned.clear()
    const batch = { revision: clusterState.revision, snapshot: false, changes: [] }
    if (isBehind || serviceTracker.isBehind || serviceTracker.changes.length > 0) components.applyBatch(batch, "here")
  })
  const track = (batch: ChangeBatch) => serviceTracker.applyBatch(batch, membersMax)
  const tracking: Component = {
    clusterStateSynced() {
      membersMax = MEMBERS_PER_TURN_MAX
    },
    applyBatch: () => serviceTracker.isBehind && refresh.setUnlessPending(0),
    close: () => refresh.close(),
  }
  const onFinding = (serviceId: string) => {
    concerned.add(serviceId)
    refresh.setUnlessPending(0)
  }
  const send = (to: string, payload: Uint8Array, port?: number) => {
    const self = clusterState.nodes.get(nodeId)
    if (self) sendProbe(probeSource(self, to), to, payload, port)
  }
  const common = { nodeId, clusterState, serviceTracker, clock, onFinding }
  const isAttaching: DataPlane["presence"]["isAttaching"] = (endpoint) => dataplane.presence.isAttaching(endpoint)
  const hasNamespace: DataPlane["presence"]["hasNamespace"] = (endpoint) => dataplane.presence.hasNamespace(endpoint)
  const { diagnostics } = context.kernel
  const memberChecks = new MemberChecks({
    ...common,
    cluster,
    log,
    checker,
    probe,
    diagnostics,
    isAttaching,
    hasNamespace,
    whyPaused: (endpoint): string | null => memberWithdrawals.whyPaused(endpoint),
  })
  const peerWatch = new PeerWatch({
    ...common,
    random,
    send,
    canReceive,
    openFile: (content) => stateFiles.open(STATE_FILES.silentHosts, z.array(z.string()), { content }),
    transits: () => dataplane.publishedPorts.transits,
    hasServer: () => contact.isClusterStateCurrent,
    // Log nothing here: if a packet socket cannot be opened, the prober has already logged the reason.
    capture: (filter, onPacket) => openProbeSocket(onPacket, { info: () => {} }, filter),
  })
  const transitWatch = new TransitWatch({
    clock,
    publishedPorts: dataplane.publishedPorts,
    prober: context.hostProber,
    causes: context.causes,
    onChange() {
      for (const id of clusterState.publishedServices.keys()) onFinding(id)
    },
  })
  const blockedFamilies = () => transitWatch.blockedFamilies
  const answers = new HealthAnswers({ nodeId, clusterState, memberChecks, blockedFamilies, send })
  const memberWithdrawals = new MemberWithdrawals({
    nodeId,
    clusterState,
    cluster,
    clock,
    log,
    memberChecks,
    answers,
    isWorkloadPaused: ({ workload, tenant }) => parts.workloads.isPaused({ name: workload, tenant }),
  })
  const onHealth: ProberOptions["onHealth"] = (packet, sender, source) =>
    packet.kind === "healthAsk" ? answers.answer(packet, sender, source) : peerWatch.receive(packet, source)
  const findings: Findings = {
    verdictOf: (id) => memberChecks.verdictOf(id) ?? peerWatch.verdictOf(id),
    reachOf: (endpoint) => peerWatch.reachOf(endpoint),
    blockedFamiliesOf: (endpoint) =>
      endpoint.nodeId === nodeId ? blockedFamilies() : peerWatch.blockedFamiliesOf(endpoint),
    mayBeOutdated: (place) => place.nodeId !== nodeId && !contact.isClusterStateCurrent,
  }
  return {
    components: { memberChecks, memberWithdrawals, peerWatch, transitWatch, findings: tracking },
    /** Updates the tracked services. Call it with each batch of changes, before the components receive the batch. */
    track,
    findings,
    onHealth,
    memberWithdrawals,
  }
}
