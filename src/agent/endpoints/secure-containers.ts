/**
 * The containers of this host that were on a secure network. A runtime stores only the network's name and starts its
 * containers again by itself, so a mark (a record of the container and the network) is kept in the data directory.
 * Marks outlive the network, the store and the membership. A container is recognised by its id or its name: service
 * managers create a new one at each start.
 */
import * as z from "zod"
import { OvlError } from "../../base/errors.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { EndpointOwner, EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { attachmentOf } from "../../model/endpoints/endpoint-kind.ts"
import { foldName } from "../../model/names.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { commandIn, problemOfTenant, qualifiedName } from "../../model/tenants/tenant.ts"
import type { AgentContext } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import { dataDirError } from "../host/identity.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"
import type { FormerAddresses } from "../reservations/former-addresses.ts"
import { networkNotSecure, plainSuccessor } from "./secure-successor.ts"
import { type Problem, problemFromError } from "../../model/problem.ts"

/**
 * The most containers that are remembered (marked) as having been on a secure network. A limit is needed because
 * runtimes do not report that a container was deleted. Beyond it, the oldest marks without an endpoint go.
 */
const MARKS_MAX = 4_096

const markSchema = z.object({
  /** The network's name in runtimes. */
  network: z.string(),
  program: z.string(),
  id: z.string(),
  /** The runtime's name of the container. Its endpoint has another one if that is taken in the cluster. */
  workload: z.string(),
  /** True if a start of the container was refused because the network of that name is no longer secure. */
  refused: z.boolean(),
})
export type SecureMark = z.infer<typeof markSchema>

export interface SecureContainersOptions extends Pick<AgentContext, "nodeId" | "clusterState"> {
  stateFiles: StateFiles
  former: Pick<FormerAddresses, "all">
}

export class SecureContainers {
  readonly #file: StateFile<SecureMark[]>
  /** The records of the containers that were on a secure network, oldest first. */
  #marks: SecureMark[]

  constructor(private readonly deps: SecureContainersOptions) {
    const content = () => (this.#marks.length > 0 ? this.#marks : null)
    this.#file = deps.stateFiles.open(STATE_FILES.secureContainers, z.array(markSchema), { content })
    this.#marks = this.#file.load() ?? []
  }

  /** True if the file of the containers that were on a secure network is damaged, so that it may lack any of them. */
  get isDamaged(): boolean {
    return this.#file.isDamaged
  }

  /**
   * Records which of this node's containers are on a secure network, for Docker's containers and those that an older
   * version attached. Call with each batch after the cluster state has applied it.
   */
  applyBatch({ changes }: ChangeBatch): void {
    const { clusterState, nodeId } = this.deps
    for (const { type, id, value } of changes) {
      if (type === "endpoint" && value?.nodeId === nodeId) this.#follow(value)
      if (type === "network" && value?.wasUnencrypted)
        for (const endpoint of clusterState.indexOfNode(nodeId).byNetwork.get(id)) this.#follow(endpoint)
    }
  }

  /**
   * Records on disk that a container joins a secure network, or refuses a plain network to a container that was on a
   * secure one of that name. Call before the container joins `network`, which its runtime calls `reference`. `names`
   * are the container's names, the preferred one first. Errors: network_not_secure (conflict), and those of the data
   * directory.
   */
  admit(network: NetworkRecord, reference: string, owner: EndpointOwner, names: readonly string[]): void {
    if (!network.secure) return this.#refuseMarked(network, reference, owner, names)
    this.#mark(network, owner, names[0]!)
    this.#saveForCommand()
  }

  #saveForCommand(): void {
    try {
      if (this.#file.isChanged) this.#file.save()
    } catch (error) {
      throw dataDirError(this.deps.stateFiles.dataDir, error)
    }
  }

  #refuseMarked(network: NetworkRecord, reference: string, owner: EndpointOwner, names: readonly string[]): void {
    const mark = this.#marks.find((each) => isOn(each, reference) && isOf(each, owner, names))
    if (!mark && this.isDamaged && !this.#hasBeenOn(network, owner, names)) throw marksLost(names[0]!, network)
    if (!mark) return
    if (!mark.refused) this.#file.changed()
    mark.refused = true
    throw refusal(mark, network)
  }

  /**
   * True if the container has had an address on this very network. Only a restore, which warns of it, changes a
   * network from secure to plain while it keeps its id.
   */
  #hasBeenOn({ id }: NetworkRecord, owner: EndpointOwner, names: readonly string[]): boolean {
    const entries = this.deps.former.all.filter(({ networkId }) => networkId === id)
    return entries.some(({ containerId, name }) => containerId === owner.id || name === names[0])
  }

  /** Returns the records of one runtime's containers that were on a secure network. */
  of(program: string): SecureMark[] {
    return this.#marks.filter((each) => each.program === program)
  }

  /**
   * Lets a container that was on a secure network join a plain network of the same name. Returns false if the container
   * is not recorded as having been on it. Errors: those of the data directory.
   */
  release(network: NetworkRecord, workload: string): boolean {
    // An earlier call may have removed the record and failed to save that.
    this.#file.addToCommit()
    const name = foldName(workload)
    const wasRecorded = this.forget((each) => isOn(each, qualifiedName(network)) && foldName(each.workload) === name)
    if (wasRecorded) this.#saveForCommand()
    return wasRecorded
  }

  /**
   * Removes the records, of containers that were on a secure network, that `isMeant` selects. Returns false if it
   * selects none.
   */
  forget(isMeant: (mark: SecureMark) => boolean): boolean {
    if (!this.#marks.some(isMeant)) return false
    this.#marks = this.#marks.filter((each) => !isMeant(each))
    this.#file.changed()
    return true
  }

  problems(): Problem[] {
    return this.#marks.flatMap((mark) => {
      const successor = mark.refused && plainSuccessor(this.deps.clusterState, mark.network)
      return successor ? problemOfTenant(problemFromError(refusal(mark, successor), "warning"), successor.tenant) : []
    })
  }

  /**
   * Records that a runtime's container is on a secure network, and drops the record on a plain one. Guests and the
   * containers of `attach --container` need no record: they are tied to their endpoint, which ends with its network.
   */
  #follow(endpoint: EndpointRecord): void {
    const attachment = attachmentOf(endpoint)
    const network = this.deps.clusterState.networks.get(endpoint.networkId)
    if (!network || attachment.kind !== "container" || !attachment.owner.id) return
    const { owner } = attachment
    const isSame = (each: SecureMark) => isOn(each, qualifiedName(network)) && isOf(each, owner, [])
    if (!network.secure) this.forget(isSame)
    else this.#mark(network, owner, this.#marks.find(isSame)?.workload ?? endpoint.workload)
  }

  #mark(network: NetworkRecord, owner: EndpointOwner, workload: string): void {
    const isSame = (each: SecureMark) => isOn(each, qualifiedName(network)) && isOf(each, owner, [workload])
    const mark = { network: qualifiedName(network), program: owner.program, id: owner.id, workload, refused: false }
    if (Bun.deepEquals(this.#marks.filter(isSame), [mark])) return
    this.forget(isSame)
    this.#marks.push(mark)
    this.#file.changed()
    if (this.#marks.length <= MARKS_MAX) return
    const running = new Set(this.deps.clusterState.endpointsOfNode(this.deps.nodeId).map((each) => each.owner?.id))
    const oldest = this.#marks.find((each) => each !== mark && !running.has(each.id))
    this.forget((each) => each === oldest)
  }
}

function isOn(mark: SecureMark, network: string): boolean {
  return foldName(mark.network) === foldName(network)
}

function isOf(mark: SecureMark, { program, id }: EndpointOwner, names: readonly string[]): boolean {
  if (mark.program !== program) return false
  return mark.id === id || names.some((name) => foldName(name) === foldName(mark.workload))
}

function refusal({ workload }: SecureMark, { name, tenant }: NetworkRecord): OvlError {
  const accept = commandIn(tenant, `network disconnect ${name} ${workload}`)
  return networkNotSecure(`container ${workload}`, name, accept)
}

function marksLost(container: string, { name }: NetworkRecord): OvlError {
  const why = "the list of containers that were on a secure network is damaged"
  return new OvlError(
    "network_not_secure",
    `container ${container} stays disconnected from unencrypted network ${name}: ${why}`,
    {
      hint: "follow the hint of state_file_damaged in `ovl status`, then start the container again",
    },
  )
}
