/** Connects the parts that know the health of the members of services, and lets the kernel follow what they find. */
import * as z from "zod"
import type { Checker } from "../agent/checks/checker.ts"
import { probe } from "../agent/checks/probes.ts"
import type { AgentContext, Component, Components } from "../agent/components.ts"
import type { DataPlane } from "../agent/dataplane/dataplane.ts"
import { STATE_FILES } from "../agent/host/data-files.ts"
import type { StateFiles } from "../agent/host/state-file.ts"
import { openProbeSocket, sendProbe } from "../agent/reachability/probe-socket.ts"
import { probeSource, type ProberOptions } from "../agent/reachability/prober.ts"
import type { LeaderContact } from "../agent/servers/leader-contact.ts"
import { HealthAnswers } from "../agent/services/health-answers.ts"
import { MemberChecks } from "../agent/services/member-checks.ts"
import { PeerWatch } from "../agent/services/peer-watch.ts"
import { withdrawMembers } from "../agent/services/withdrawal.ts"
import { Timer } from "../base/clock.ts"
import type { ChangeBatch } from "../model/catalog.ts"
import type { Findings } from "../model/services/findings.ts"

/** Members whose health is computed, and followed by all components, before other work gets a turn. */
const MEMBERS_PER_TURN_MAX = 768

interface Parts {
  dataplane: Pick<DataPlane, "presence" | "transits">
  checker: Checker
  stateFiles: StateFiles
  contact: Pick<LeaderContact, "isCatalogCurrent">
  components: Pick<Components, "applyBatch">
  /** As `Prober.canReceive`. */
  canReceive: (address: string) => boolean
}

export function assembleServiceHealth(context: AgentContext, parts: Parts) {
  const { dataplane, checker, stateFiles, contact, components, canReceive } = parts
  const { nodeId, catalog, serviceTracker, cluster, clock, random, log } = context
  const concerned = new Set<string>()
  // No limit until the catalog is current: the kernel is then compared with the members, and may be ahead of them.
  let membersMax = Number.POSITIVE_INFINITY
  // Findings also arise while a batch is applied, and many at once.
  const refresh = new Timer(clock, () => {
    const { isBehind } = serviceTracker
    serviceTracker.refresh([...concerned], membersMax)
    concerned.clear()
    const batch = { revision: catalog.revision, snapshot: false, changes: [] }
    if (isBehind || serviceTracker.isBehind || serviceTracker.changes.length > 0) components.applyBatch(batch, "here")
  })
  const track = (batch: ChangeBatch) => serviceTracker.applyBatch(batch, membersMax)
  const tracking: Component = {
    catalogSynced() {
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
    const self = catalog.nodes.get(nodeId)
    if (self) sendProbe(probeSource(self, to), to, payload, port)
  }
  const common = { nodeId, catalog, serviceTracker, clock, onFinding }
  const isAttaching: DataPlane["presence"]["isAttaching"] = (endpoint) => dataplane.presence.isAttaching(endpoint)
  const hasNamespace: DataPlane["presence"]["hasNamespace"] = (endpoint) => dataplane.presence.hasNamespace(endpoint)
  const memberChecks = new MemberChecks({ ...common, cluster, log, checker, probe, isAttaching, hasNamespace })
  const peerWatch = new PeerWatch({
    ...common,
    random,
    send,
    canReceive,
    openFile: (content) => stateFiles.open(STATE_FILES.silentHosts, z.array(z.string()), { content }),
    transits: () => dataplane.transits,
    hasServer: () => contact.isCatalogCurrent,
    // The socket of the prober has logged why one cannot be opened.
    capture: (filter, onPacket) => openProbeSocket(onPacket, { info: () => {} }, filter),
  })
  const answers = new HealthAnswers({ nodeId, catalog, memberChecks, send })
  const onHealth: ProberOptions["onHealth"] = (packet, sender, source) =>
    packet.kind === "healthAsk" ? answers.answer(packet, sender, source) : peerWatch.receive(packet, source)
  const findings: Findings = {
    verdictOf: (id) => memberChecks.verdictOf(id) ?? peerWatch.verdictOf(id),
    reachOf: (endpoint) => peerWatch.reachOf(endpoint),
    mayBeOutdated: (place) => place.nodeId !== nodeId && !contact.isCatalogCurrent,
  }
  return {
    components: { memberChecks, peerWatch, findings: tracking },
    /** Call with each batch before the components. */
    track,
    findings,
    onHealth,
    withdrawMembers: () => withdrawMembers({ nodeId, catalog, cluster, clock, log, memberChecks }),
  }
}
