/** A copy of each certificate and key that a host of the walk has had on its disk. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { loadIdentity } from "../../src/agent/host/identity.ts"
import type { TestCluster } from "../support/cluster.ts"
import { type Model, named } from "./model.ts"

interface Kept {
  host: string
  nodeId: string
  /** The last step after which the disk had it. */
  step: number
  file: string
}

export class KeptIdentities {
  /** By certificate. */
  readonly #kept = new Map<string, Kept>()

  constructor(private readonly cluster: TestCluster) {}

  /** Call before each step, with the model before it. */
  keep({ hosts, now: step }: Model): void {
    for (const { name: host, dataDir } of this.cluster.nodes) {
      const identity = named(hosts, host)?.role ? loadIdentity(dataDir) : null
      if (!identity) continue
      const file = this.#kept.get(identity.certPem)?.file ?? join(this.cluster.scratch, `kept-${this.#kept.size}.json`)
      writeFileSync(file, JSON.stringify(identity))
      this.#kept.set(identity.certPem, { host, nodeId: identity.nodeId, step, file })
    }
  }

  /** Those of former members, and those from before the last rotation. */
  ended({ hosts, rotatedAt }: Model): { file: string; what: string }[] {
    const isMember = ({ host, nodeId }: Kept) =>
      named(hosts, host)!.role !== null && loadIdentity(this.cluster.node(host).dataDir)?.nodeId === nodeId
    return [...this.#kept.values()]
      .filter((each) => each.step < rotatedAt || !isMember(each))
      .map(({ host, step, file }) => ({ file, what: `the disk of ${host} after step ${step}` }))
  }
}
