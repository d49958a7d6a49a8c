/** Fits the aliases of containers into their records, and reports those that do not fit. */
import * as z from "zod"
import type { AgentContext } from "../../../agent/components.ts"
import { STATE_FILES } from "../../../agent/host/data-files.ts"
import type { StateFiles } from "../../../agent/host/state-file.ts"
import { type AliasFields, splitAliases } from "../../../model/aliases.ts"
import { CONTAINER_ALIASES_MAX, DOMAIN_NAME_MAX_CHARS } from "../../../model/endpoint.ts"
import { FEATURES, nodesWithout } from "../../../model/features.ts"
import { NAME_MAX_CHARS } from "../../../model/name-rule.ts"
import type { Problem } from "../../../model/node.ts"
import { problemOfTenant } from "../../../model/tenant.ts"
import { WORKLOAD_ALIASES_MAX } from "../../../model/workload.ts"
import { ContainerFiles } from "./container-files.ts"

const omissionSchema = z.object({ count: z.int(), first: z.string(), hadOldNodes: z.boolean() })

const LIMITS = `an endpoint has at most ${CONTAINER_ALIASES_MAX} aliases of ${DOMAIN_NAME_MAX_CHARS} characters: labels of letters, digits, '-' and '_'`
const OLD_LIMITS = `more than ${WORKLOAD_ALIASES_MAX} aliases, or ${NAME_MAX_CHARS} characters, need version ${FEATURES.container_names} on every node: upgrade them, then restart the container`

interface Options extends Pick<AgentContext, "catalog"> {
  stateFiles: StateFiles
}

export class ContainerAliases {
  readonly #catalog: Options["catalog"]
  /** By the id of the endpoint. */
  readonly #omissions: ContainerFiles<z.infer<typeof omissionSchema>>
  #support = { nodesVersion: -1, isSupported: false }

  constructor(options: Options) {
    this.#catalog = options.catalog
    this.#omissions = new ContainerFiles(options.stateFiles, STATE_FILES.omittedAliases, omissionSchema)
  }

  /** Whether records may have `moreAliases` and `unhealthy`. */
  get isSupported(): boolean {
    const { nodes, nodesVersion } = this.#catalog
    if (this.#support.nodesVersion !== nodesVersion)
      this.#support = { nodesVersion, isSupported: nodesWithout(nodes.values(), "container_names").length === 0 }
    return this.#support.isSupported
  }

  /** Call `recorded` when the endpoint has the fields. */
  fit(aliases: readonly string[]): { fields: AliasFields; recorded: (endpointId: string) => void } {
    const hadOldNodes = !this.isSupported
    const { fields, omitted } = splitAliases(aliases, !hadOldNodes)
    const recorded = (endpointId: string) => {
      if (omitted.length === 0) return this.#omissions.delete(endpointId)
      this.#forgetEnded()
      const first = omitted[0]!.slice(0, DOMAIN_NAME_MAX_CHARS)
      this.#omissions.set(endpointId, { count: omitted.length, first, hadOldNodes })
    }
    return { fields, recorded }
  }

  catalogSynced(): void {
    this.#omissions.forgetDamaged((id) => !this.#catalog.endpoints.has(id))
    this.#forgetEnded()
  }

  problems(): Problem[] {
    return [...this.#omissions.all].flatMap(([id, { count, first, hadOldNodes }]) => {
      const endpoint = this.#catalog.endpoints.get(id)
      if (!endpoint) return []
      const message = `endpoint ${endpoint.name}: ovl does not resolve ${count} of its aliases, such as ${JSON.stringify(first)}`
      const hint = hadOldNodes ? OLD_LIMITS : LIMITS
      return problemOfTenant({ code: "aliases_omitted", message, hint, level: "warning" }, endpoint.tenant)
    })
  }

  #forgetEnded(): void {
    for (const id of this.#omissions.all.keys()) if (!this.#catalog.endpoints.has(id)) this.#omissions.delete(id)
  }
}
