/**
 * The containers of this host that were on a secure network. A runtime stores only the network's name and starts its
 * containers again by itself, so the marks are kept in the data directory. They outlive the network, the store and the
 * membership. A container is recognised by its id or its name: service managers create a new one at each start.
 */
import { rmSync } from "node:fs"
import { join } from "node:path"
import * as z from "zod"
import { messageOf, type OvlError } from "../../base/errors.ts"
import { parseJson } from "../../base/json.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import type { EndpointOwner, EndpointRecord } from "../../model/endpoint.ts"
import { attachmentOf } from "../../model/endpoint-kind.ts"
import { foldName } from "../../model/names.ts"
import type { NetworkRecord } from "../../model/network.ts"
import type { Problem } from "../../model/node.ts"
import { commandIn, problemOfTenant, qualifiedName } from "../../model/tenant.ts"
import type { AgentContext } from "../components.ts"
import { readTextIfExists, SECURE_CONTAINERS_FILE, writeFileAtomic } from "../host/atomic-files.ts"
import { dataDirError } from "../host/identity.ts"
import { networkNotSecure, plainSuccessor, problemOf } from "./secure-successor.ts"

/** Runtimes do not report that a container was deleted. Beyond this, the oldest marks without an endpoint go. */
const MARKS_MAX = 4_096

const markSchema = z.object({
  /** The network's name in runtimes. */
  network: z.string(),
  program: z.string(),
  id: z.string(),
  /** The runtime's name of the container. Its endpoint has another one if that is taken in the cluster. */
  workload: z.string(),
  /** A start of the container was refused. */
  refused: z.boolean(),
})
export type SecureMark = z.infer<typeof markSchema>

export type SecureContainersOptions = Pick<AgentContext, "nodeId" | "dataDir" | "catalog" | "log">

export class SecureContainers {
  readonly #o: SecureContainersOptions
  readonly #path: string
  /** Oldest first. */
  #marks: SecureMark[]
  #isUnsaved = false

  constructor(options: SecureContainersOptions) {
    this.#o = options
    this.#path = join(options.dataDir, SECURE_CONTAINERS_FILE)
    const data = parseJson(z.array(markSchema), readTextIfExists(this.#path) ?? "[]")
    if (!data) options.log.error("marks of secure containers are lost: the file is damaged", { path: this.#path })
    this.#marks = data ?? []
  }

  /** Call with each batch after the catalog has applied it. Marks the containers of Docker and of older versions. */
  applyBatch({ changes }: ChangeBatch): void {
    for (const change of changes)
      if (change.type === "endpoint" && change.value?.nodeId === this.#o.nodeId) this.#follow(change.value)
    this.#save()
  }

  /**
   * Call before a runtime's container joins `network`, which it calls `reference`. `names`: best first. The mark of a
   * secure network is on disk afterwards. Errors: network_not_secure (conflict), and those of the data directory.
   */
  admit(network: NetworkRecord, reference: string, owner: EndpointOwner, names: readonly string[]): void {
    if (!network.secure) return this.#refuseMarked(network, reference, owner, names)
    this.#mark(network, owner, names[0]!)
    this.#write()
  }

  #refuseMarked(network: NetworkRecord, reference: string, owner: EndpointOwner, names: readonly string[]): void {
    const mark = this.#marks.find((each) => isOn(each, reference) && isOf(each, owner, names))
    if (!mark) return
    this.#isUnsaved ||= !mark.refused
    mark.refused = true
    this.#save()
    throw refusal(mark, network)
  }

  /** The marks of one runtime. */
  of(program: string): SecureMark[] {
    return this.#marks.filter((each) => each.program === program)
  }

  /** Lets a container join a plain network of that name. False if it has no mark. */
  release(network: NetworkRecord, workload: string): boolean {
    return this.forget((each) => isOn(each, qualifiedName(network)) && foldName(each.workload) === foldName(workload))
  }

  /** False if no mark is meant. */
  forget(isMeant: (mark: SecureMark) => boolean): boolean {
    const hasRemoved = this.#remove(isMeant)
    this.#save()
    return hasRemoved
  }

  problems(): Problem[] {
    return this.#marks.flatMap((mark) => {
      const successor = mark.refused && plainSuccessor(this.#o.catalog, mark.network)
      return successor ? problemOfTenant(problemOf(refusal(mark, successor)), successor.tenant) : []
    })
  }

  /** Guests and followed containers are tied to their endpoint, which ends with its network. */
  #follow(endpoint: EndpointRecord): void {
    const attachment = attachmentOf(endpoint)
    const network = this.#o.catalog.networks.get(endpoint.networkId)
    if (!network || attachment.kind !== "container" || !attachment.owner.id) return
    const { owner } = attachment
    const isSame = (each: SecureMark) => isOn(each, qualifiedName(network)) && isOf(each, owner, [])
    if (!network.secure) this.#remove(isSame)
    else this.#mark(network, owner, this.#marks.find(isSame)?.workload ?? endpoint.workload)
  }

  #mark(network: NetworkRecord, owner: EndpointOwner, workload: string): void {
    const isSame = (each: SecureMark) => isOn(each, qualifiedName(network)) && isOf(each, owner, [workload])
    const mark = { network: qualifiedName(network), program: owner.program, id: owner.id, workload, refused: false }
    if (Bun.deepEquals(this.#marks.filter(isSame), [mark])) return
    this.#remove(isSame)
    this.#marks.push(mark)
    this.#isUnsaved = true
    if (this.#marks.length <= MARKS_MAX) return
    const running = new Set(this.#o.catalog.endpointsOfNode(this.#o.nodeId).map((each) => each.owner?.id))
    const oldest = this.#marks.find((each) => each !== mark && !running.has(each.id))
    this.#remove((each) => each === oldest)
  }

  #remove(isMeant: (mark: SecureMark) => boolean): boolean {
    if (!this.#marks.some(isMeant)) return false
    this.#marks = this.#marks.filter((each) => !isMeant(each))
    this.#isUnsaved = true
    return true
  }

  /** A failed write is repeated with the next batch. */
  #save(): void {
    try {
      this.#write()
    } catch (error) {
      this.#o.log.error("cannot save the marks of secure containers, will retry", { why: messageOf(error) })
    }
  }

  #write(): void {
    if (!this.#isUnsaved) return
    try {
      if (this.#marks.length === 0) rmSync(this.#path, { force: true })
      else writeFileAtomic(this.#path, JSON.stringify(this.#marks), 0o600)
    } catch (error) {
      throw dataDirError(this.#o.dataDir, error)
    }
    this.#isUnsaved = false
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
