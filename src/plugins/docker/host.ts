/** The parts of the node that the Docker plugin depends on. */
import type { DataPlane } from "../../agent/dataplane/dataplane.ts"
import type { NameServers } from "../../agent/dns/name-servers.ts"
import type { EndpointManager } from "../../agent/endpoints/endpoint-manager.ts"
import type { LostAttachments } from "../../agent/endpoints/lost-attachments.ts"
import type { PendingRules } from "../../agent/cluster-state/pending-rules.ts"
import type { SecureContainers } from "../../agent/endpoints/secure-containers.ts"
import type { FormerAddresses } from "../../agent/reservations/former-addresses.ts"
import type { LeaderContact } from "../../agent/servers/leader-contact.ts"
import type { MemberWithdrawals } from "../../agent/services/withdrawal.ts"
import type { Events, LocalNode, NodeApi } from "../../agent/node-api.ts"
import type { Log } from "../../base/log.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import type { ContainerLabels } from "../containers/container-labels.ts"
import type { ContainerAliases } from "../containers/names/container-aliases.ts"
import type { DnsRedirects } from "../containers/names/dns-redirects.ts"
import type { NameHolders } from "../containers/names/name-holders.ts"
import type { ReturningEndpoints } from "../containers/returning-endpoints.ts"
import type { DockerApi } from "./docker-api.ts"
import type { EngineProcess } from "./engine-process.ts"
import type { SavedState } from "./saved-state.ts"
import { DOCKER_PROGRAM } from "../../model/endpoints/endpoint-kind.ts"
import { DOCKER_GATEWAY_BRIDGE } from "../../model/kernel/edge.ts"

export interface PluginHost {
  node: Pick<
    LocalNode,
    "id" | "name" | "clusterState" | "completeClusterState" | "cluster" | "waitForRevision" | "catchUp" | "hostRanges"
  >
  endpoints: Pick<
    EndpointManager,
    "createPlaced" | "recordPlacement" | "recordReturn" | "rename" | "detach" | "allocator" | "hasOtherTenant"
  >
  memberWithdrawals: Pick<MemberWithdrawals, "containerStopping" | "containerStarted" | "setPausedContainers">
  pendingRules: Pick<PendingRules, "has" | "wait">
  former: FormerAddresses
  contact: Pick<LeaderContact, "isUp" | "isOutage" | "isLost">
  events: Events
  tunnel: NodeApi["tunnel"]
  dataplane: Pick<
    DataPlane,
    | "containerPorts"
    | "gatewayBridge"
    | "edge"
    | "presence"
    | "egress"
    | "routing"
    | "ipv6Egress"
    | "reconciler"
    | "settled"
  >
  secureContainers: Pick<SecureContainers, "of" | "forget" | "isDamaged">
  lostAttachments: Pick<LostAttachments, "closedEndpoints">
  returning: Pick<ReturningEndpoints, "reconnect" | "recreate" | "saveDockerSettings">
  kernel: Pick<
    Kernel,
    | "apply"
    | "diagnostics"
    | "forwarding"
    | "gatewayBridge"
    | "hostFacts"
    | "ipv6Facts"
    | "observeInterface"
    | "observeMarked"
    | "observeWorkload"
    | "tunnel"
  >
  names: Pick<
    NameServers,
    "answerIfKnown" | "answerOwnName" | "catchingUp" | "findInContainer" | "missed" | "projects" | "relay"
  >
  containerAliases: Pick<ContainerAliases, "fit">
  containerLabels: Pick<ContainerLabels, "fit" | "identityOf" | "origins" | "onNewSelector">
  nameHolders: NameHolders
  dnsRedirects: Pick<DnsRedirects, "toListener">
  /** Resolves when the cluster state has caught up with the cluster. */
  synced: Promise<void>
  /** Resolves together with `synced`, or earlier if no server answers and the cluster state from disk must be used. */
  usable: Promise<void>
  /** Called when other networks of the cluster have a namesake in Docker than before. */
  onNamesakes: () => void
  log: Log
}

/** What all parts of the plugin share. */
export interface PluginContext extends PluginHost {
  api: DockerApi
  state: SavedState
  engineProcess: EngineProcess
}

/** `owner.program` of the endpoints of containers. */
export const PROGRAM = DOCKER_PROGRAM
/** Docker's bridge for IPv4 egress and for ports published with `-p`. */
export const GWBRIDGE = DOCKER_GATEWAY_BRIDGE

type Lookup = Pick<PluginContext, "node" | "state">

/** The endpoint that is bound to an endpoint of Docker. */
export function boundEndpoint({ node, state }: Lookup, dockerEndpoint: string): EndpointRecord | undefined {
  return node.clusterState.endpoints.get(state.bindings.get(dockerEndpoint)?.id ?? "")
}

/** The cluster's network that a network of Docker mirrors. */
export function mirroredNetwork({ node, state }: Lookup, dockerNetwork: string): NetworkRecord | undefined {
  return node.clusterState.networks.get(state.networks.get(dockerNetwork) ?? "")
}
