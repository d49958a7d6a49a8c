/** Fits the DNS aliases of containers into their endpoints' records, and reports the aliases that do not fit. */
import * as z from "zod"
import type { AgentContext } from "../../../agent/components.ts"
import { STATE_FILES } from "../../../agent/host/data-files.ts"
import type { StateFiles } from "../../../agent/host/state-file.ts"
import { type AliasFields, splitAliases } from "../../../model/endpoints/aliases.ts"
import { CONTAINER_ALIASES_MAX, DOMAIN_NAME_MAX_CHARS } from "../../../model/endpoints/endpoint.ts"
import { ContainerFiles } from "./container-files.ts"
import { newProblem, type Problem } from "../../../model/problem.ts"

/** Version 0.6.0 requires `hadOldNodes`, which is not read. */
const omissionSchema = z.object({ count: z.int(), first: z.string(), hadOldNodes: z.boolean() })

const LIMITS = `an endpoint has at most ${CONTAINER_ALIASES_MAX} aliases of ${DOMAIN_NAME_MAX_CHARS} characters: labels of letters, digits, '-' and '_'`

interface Options extends Pick<AgentContext, "clusterState"> {
  stateFiles: StateFiles
}

export class ContainerAliases {
  readonly #clusterState: Options["clusterState"]
  /** The aliases that did not fit into the record, by endpoint id. */
  readonly #omissions: ContainerFiles<z.infer<typeof omissionSchema>>

  constructor(options: Options) {
    this.#clusterState = options.clusterState
    this.#omissions = new ContainerFiles(options.stateFiles, STATE_FILES.omittedAliases, omissionSchema)
  }

  /**
   * Returns the record fields for the aliases. Call `recorded` once the endpoint has them, to report omitted aliases.
   */
  fit(aliases: readonly string[]): { fields: AliasFields; recorded: (endpointId: string) => void } {
    const { fields, omitted } = splitAliases(aliases)
    const recorded = (endpointId: string) => {
      if (omitted.length === 0) return this.#omissions.delete(endpointId)
      this.#forgetEnded()
      const first = omitted[0]!.slice(0, DOMAIN_NAME_MAX_CHARS)
      this.#omissions.set(endpointId, { count: omitted.length, first, hadOldNodes: false })
    }
    return { fields, recorded }
  }

  clusterStateSynced(): void {
    this.#omissions.forgetDamaged((id) => !this.#clusterState.endpoints.has(id))
    this.#forgetEnded()
  }

  problems(): Problem[] {
    return [...this.#omissions.all].flatMap(([id, { count, first }]) => {
      const endpoint = this.#clusterState.endpoints.get(id)
      if (!endpoint) return []
      const message = `endpoint ${endpoint.name}: ovl does not resolve ${count} of its aliases, such as ${JSON.stringify(first)}`
      return newProblem("aliases_omitted", { message, hint: LIMITS, tenant: endpoint.tenant })
    })
  }

  #forgetEnded(): void {
    for (const id of this.#omissions.all.keys()) if (!this.#clusterState.endpoints.has(id)) this.#omissions.delete(id)
  }
}
