/**
 * Reports the containers, namespaces, guests, WireGuard clients and hosts of this node whose network was removed under
 * them. Their endpoint was all that ovl knew of them, so it does not attach them again as it does a workload of `run`.
 * The loss of a network with closed egress also keeps the egress of their other networks blocked.
 */
import * as z from "zod"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import { type EndpointRecord, endpointRecordSchema, isOfWorkload } from "../../model/endpoints/endpoint.ts"
import { attachmentOf, isOfDockerDriver, kindOf, namespaceProgramOf } from "../../model/endpoints/endpoint-kind.ts"
import { foldName } from "../../model/names.ts"
import { type NetworkRecord, networkRecordSchema } from "../../model/networks/network.ts"
import { mayServe, problemOfTenant, tenantOf } from "../../model/tenants/tenant.ts"
import type { WorkloadName } from "../../model/workloads/workload-name.ts"
import { type AgentContext, touches } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import { dataDirError } from "../host/identity.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"
import { isExemptFromEgressRules } from "../../model/rules/egress.ts"
import { lostProtections } from "../../model/access.ts"
import { newProblem, type Problem } from "../../model/problem.ts"
import { nameInDocker } from "../../model/networks/long-names.ts"

/** The most endpoints that are reported as lost with their removed network. Beyond it, the oldest are dropped. */
const LOSSES_MAX = 1_024
/** A loss is reported for this time if it has no namespace whose end would show that nobody needs the network. */
export const LOSS_SHOWN_MS = 86_400_000

const lossSchema = z.object({
  endpoint: endpointRecordSchema,
  network: networkRecordSchema.pick({
    name: true,
    tenant: true,
    secure: true,
    closed: true,
    closedTo: true,
    closedEgress: true,
    internal: true,
  }),
  /** The creation time of the tenant tells it from a later tenant of the same name. */
  tenantCreated: z.string().optional(),
  /** The time at which this node noticed the loss, in milliseconds since the epoch. */
  noticed: z.number(),
})
type Loss = z.infer<typeof lossSchema>
const fileSchema = z.object({ clusterId: z.string(), losses: z.array(lossSchema) })

export interface LostAttachmentsOptions
  extends Pick<AgentContext, "nodeId" | "clusterId" | "clusterState" | "kernel" | "clock"> {
  stateFiles: StateFiles
  isRemovedHere(endpointId: string): boolean
  /** Called with a workload's remaining endpoints when `hasLostClosure` has become false for them. */
  onReopened(endpoints: readonly EndpointRecord[]): void
}

export class LostAttachments {
  readonly #file: StateFile<z.infer<typeof fileSchema>>
  /**
   * This node's attached endpoints by id. The cluster state no longer has their records when it reports their removal.
   */
  readonly #attached = new Map<string, Omit<Loss, "noticed">>()
  /** The endpoints that were lost because their network was removed, oldest first. */
  #losses: Loss[]

  constructor(private readonly deps: LostAttachmentsOptions) {
    const content = () => (this.#losses.length > 0 ? { clusterId: deps.clusterId, losses: this.#losses } : null)
    this.#file = deps.stateFiles.open(STATE_FILES.lostAttachments, fileSchema, { content })
    const file = this.#file.load()
    this.#losses = file?.clusterId === deps.clusterId ? file.losses : []
  }

  applyBatch({ snapshot, changes }: ChangeBatch): void {
    const { clusterState, nodeId, clock } = this.deps
    const hasNetworks = snapshot || touches(changes, "network")
    const changed = changes
      .filter(({ type, id, value }) => type === "endpoint" && (value?.nodeId === nodeId || this.#attached.has(id)))
      .map(({ id }) => id)
    let hasOwnChanges = hasNetworks
    for (const id of hasNetworks ? new Set([...this.#attached.keys(), ...changed]) : changed) {
      const before = this.#attached.get(id)
      const endpoint = clusterState.endpoints.get(id)
      this.#attached.delete(id)
      if (endpoint?.nodeId === nodeId) {
        this.#remember(endpoint)
        hasOwnChanges = true
      } else if (before && this.#isLost(before)) {
        this.#losses = [...this.#losses, { ...before, noticed: clock.now() }].slice(-LOSSES_MAX)
        this.#file.changed()
      }
    }
    if (hasOwnChanges) this.#drop((loss) => this.#isAttachedAgain(loss) || (hasNetworks && this.#hasEnded(loss)))
  }

  /** The lost endpoints of networks with closed egress. */
  closedEndpoints(): EndpointRecord[] {
    return this.#losses.flatMap(({ endpoint, network }) => (network.closedEgress ? endpoint : []))
  }

  /** Whether the endpoint's container, namespace or guest has lost a network with closed egress. */
  hasLostClosure(endpoint: EndpointRecord): boolean {
    return this.#losses.some((loss) => loss.network.closedEgress && isOfSameHolder(loss.endpoint, endpoint))
  }

  /**
   * Ends the warning about the workload and the network. Returns false if there is none. Errors: those of the data
   * directory.
   */
  dismiss(workload: WorkloadName, network: string): boolean {
    // An earlier call may have ended the warning and failed to save that.
    this.#file.addToCommit()
    const isOn = (loss: Loss) => loss.network.tenant === tenantOf(workload) && isNamed(loss.network, network)
    if (!this.#drop((loss) => isOn(loss) && isOfWorkload(loss.endpoint, workload.name))) return false
    try {
      this.#file.save()
    } catch (error) {
      throw dataDirError(this.deps.stateFiles.dataDir, error)
    }
    return true
  }

  /** Erases the losses of tenants that this node no longer serves. Throws the system's error. */
  eraseForeignRecords(): void {
    this.#losses = this.#losses.filter((loss) => !this.#hasEnded(loss))
    this.#file.save()
  }

  problems(): Problem[] {
    this.#drop((loss) => this.#hasEnded(loss))
    return this.#losses.flatMap((loss) => {
      const { clusterState } = this.deps
      const isRemoved = !clusterState.networks.has(loss.endpoint.networkId)
      const blocks = this.#blockedBy(loss).length > 0
      if ((!isRemoved && !blocks) || this.#hasLostTenant(loss)) return []
      const successor = clusterState.findNetwork(loss.network.name, loss.network.tenant)
      return problemOfTenant(problemOfLoss(loss, successor, { isRemoved, blocks }), loss.network.tenant)
    })
  }

  /**
   * A network with many endpoints or with routes loses its endpoints in commits before its own. So for closed egress,
   * every removal counts that this node has not asked for.
   */
  #isLost({ endpoint, network }: Omit<Loss, "noticed">): boolean {
    if (!this.deps.clusterState.networks.has(endpoint.networkId)) return true
    return network.closedEgress === true && !this.deps.isRemovedHere(endpoint.id)
  }

  /** Returns the remaining endpoints whose egress the loss blocks. */
  #blockedBy({ endpoint, network }: Loss): EndpointRecord[] {
    const { clusterState, nodeId } = this.deps
    if (!network.closedEgress) return []
    return clusterState.endpointsOfNode(nodeId).filter((each) => isOfSameHolder(endpoint, each))
  }

  /** A workload of `run` gets its network back by itself, and the router of a route ends with its route. */
  #remember(endpoint: EndpointRecord): void {
    const record = this.deps.clusterState.networks.get(endpoint.networkId)
    if (!record || kindOf(endpoint) === "workload" || kindOf(endpoint) === "route") return
    const { name, tenant, secure, closed, closedTo, closedEgress, internal } = record
    const network = { name, tenant, secure, closed, closedTo, closedEgress, internal }
    this.#attached.set(endpoint.id, { endpoint, network, tenantCreated: this.#creationOf(tenant) })
  }

  #creationOf(tenant: string): string | undefined {
    return this.deps.clusterState.records("tenants").get(foldName(tenant))?.created
  }

  #isAttachedAgain({ endpoint, network }: Loss): boolean {
    const { clusterState, nodeId } = this.deps
    const isOnNetwork = ({ networkId }: EndpointRecord) => isNamed(network, clusterState.nameOf("networks", networkId))
    return clusterState.endpointsOfWorkloadOn(nodeId, endpoint.workload, network.tenant).some(isOnNetwork)
  }

  #hasLostTenant({ network, tenantCreated }: Loss): boolean {
    const { clusterState, nodeId } = this.deps
    if (!mayServe(clusterState.nodes.get(nodeId) ?? {}, network.tenant)) return true
    return clusterState.revision > 0 && this.#creationOf(network.tenant) !== tenantCreated
  }

  #hasEnded(loss: Loss): boolean {
    const { endpoint, network, noticed } = loss
    const { kernel, clock } = this.deps
    const { netns, netnsId } = endpoint
    // A container of Docker outlives its tenant, so its egress has to stay blocked.
    if (network.closedEgress && isOfDockerDriver(endpoint) && netns && kernel.identify(netns) === netnsId) return false
    if (this.#hasLostTenant(loss)) return true
    if (this.#blockedBy(loss).length > 0) return false
    if (netns && netnsId && namespaceProgramOf(endpoint) === null) return kernel.identify(netns) !== netnsId
    return clock.now() - noticed >= LOSS_SHOWN_MS
  }

  #drop(isMeant: (loss: Loss) => boolean): boolean {
    const dropped = this.#losses.filter(isMeant)
    if (dropped.length === 0) return false
    this.#losses = this.#losses.filter((loss) => !dropped.includes(loss))
    this.#file.changed()
    const reopened = dropped.flatMap((loss) => this.#blockedBy(loss))
    if (reopened.length > 0) this.deps.onReopened(reopened)
    return true
  }
}

/** A container keeps its id through a restart and a rename. A later container with its name is another one. */
function isOfSameHolder(lost: EndpointRecord, other: EndpointRecord): boolean {
  if (isExemptFromEgressRules(lost) || isExemptFromEgressRules(other)) return false
  if (lost.owner?.id && lost.owner.id === other.owner?.id) return true
  const hasSameName = lost.tenant === other.tenant && isOfWorkload(lost, other.workload)
  return hasSameName && (lost.netnsId === other.netnsId || kindOf(lost) === "followed")
}

function isNamed(network: Loss["network"], name: string): boolean {
  return foldName(network.name) === foldName(name)
}

function problemOfLoss(
  loss: Loss,
  successor: NetworkRecord | undefined,
  { isRemoved, blocks }: Record<"isRemoved" | "blocks", boolean>,
): Problem {
  const { endpoint, network } = loss
  const [noun, remedy] = nounAndRemedy(loss, successor)
  const options = lostProtections(network, successor).join(" and ")
  const weaker = successor && options ? `; the new ${network.name} lacks ${options}` : ""
  const create = successor ? "" : `create ${network.name} again${options && ` with ${options}`}, then `
  const blocked = blocks ? "; its egress was closed, and stays blocked" : ""
  return newProblem("endpoint_network_removed", {
    message: `${noun} ${endpoint.workload} is disconnected from network ${network.name}${isRemoved ? ", which was removed" : ""}${weaker}${blocked}`,
    hint: `${create}${remedy}; \`ovl network disconnect ${network.name} ${endpoint.workload}\` clears this warning${blocks ? ", and opens the egress of its other networks" : ""}`,
  })
}

function nounAndRemedy({ endpoint, network }: Loss, successor: NetworkRecord | undefined): [string, string] {
  const attachment = attachmentOf(endpoint)
  const attach = (options: string) => `attach it again: \`ovl attach --network ${network.name} ${options}\``
  const name = `--name ${endpoint.workload}`
  switch (attachment.kind) {
    case "container": {
      const { program, id } = attachment.owner
      if (program !== "docker" || !id) return ["container", "stop the container and start it again"]
      const command = (verb: string) =>
        `\`docker network ${verb} ${nameInDocker(successor ?? network)} ${id.slice(0, 12)}\``
      // Docker keeps a running container on the removed network that had closed its egress.
      const move = `stop the container, run ${command("disconnect")} and ${command("connect")}, and start it`
      return ["container", network.closedEgress ? move : `connect it again: ${command("connect")}`]
    }
    case "followed":
      return ["container", attach(`--container ${attachment.container} ${name}`)]
    case "guest":
      return ["guest", `${attach(`--tap ${attachment.tap} --mac ${endpoint.mac} ${name}`)}, and restart the guest`]
    case "wireguard":
      return ["WireGuard client", `${attach(`--wireguard ${endpoint.workload}`)}, and give it the new file`]
    case "host":
      return ["host", attach(`--host ${name}`)]
    default:
      return ["namespace", attach(`--netns ${endpoint.netns} ${name}`)]
  }
}
