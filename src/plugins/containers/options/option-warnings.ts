/**
 * The options that this node's networks and containers were given without effect, for `ovl status`. Podman and CNI
 * runtimes pass a container's options only at its start, so these are kept in a file. Docker's API shows them at any time.
 */
import { join } from "node:path"
import * as z from "zod"
import type { AgentContext } from "../../../agent/components.ts"
import { readTextIfExists, writeFileAtomic } from "../../../agent/host/atomic-files.ts"
import { messageOf } from "../../../base/errors.ts"
import { parseJson } from "../../../base/json.ts"
import type { Problem } from "../../../model/node.ts"
import { problemOfTenant } from "../../../model/tenant.ts"
import { type IgnoredOption, networkOptionProblems, optionProblem } from "./option-checks.ts"

/** In the data directory. */
export const IGNORED_OPTIONS_FILE = "ignored-options.json"
const OPTIONS_PER_ENDPOINT_MAX = 32

/** By endpoint id. */
const fileSchema = z.record(z.string(), z.array(z.object({ option: z.string(), why: z.string() })))

export interface OptionWarningsOptions extends Pick<AgentContext, "nodeId" | "catalog" | "dataDir" | "log"> {
  /** True if the runtime can use the networks on this host. */
  hasRuntime: (runtime: "docker" | "podman") => boolean
}

export class OptionWarnings {
  readonly #o: OptionWarningsOptions
  readonly #path: string
  readonly #byEndpoint: Map<string, IgnoredOption[]>

  constructor(options: OptionWarningsOptions) {
    this.#o = options
    this.#path = join(options.dataDir, IGNORED_OPTIONS_FILE)
    this.#byEndpoint = new Map(Object.entries(parseJson(fileSchema, readTextIfExists(this.#path)) ?? {}))
  }

  /** Call at each start of a container. Never throws. */
  record(endpointId: string, ignored: readonly IgnoredOption[]): void {
    if (ignored.length === 0 && !this.#byEndpoint.has(endpointId)) return
    this.#byEndpoint.set(endpointId, ignored.slice(0, OPTIONS_PER_ENDPOINT_MAX))
    for (const [id, options] of this.#byEndpoint)
      if (options.length === 0 || !this.#o.catalog.endpoints.has(id)) this.#byEndpoint.delete(id)
    try {
      writeFileAtomic(this.#path, JSON.stringify(Object.fromEntries(this.#byEndpoint)), 0o600)
    } catch (error) {
      this.#o.log.warn("cannot save a container's ignored options", { why: messageOf(error) })
    }
  }

  /** Sets or, with null, ends the warning for one option of a running container. Never throws. */
  replace(endpointId: string, option: string, why: string | null): void {
    const others = (this.#byEndpoint.get(endpointId) ?? []).filter((each) => each.option !== option)
    this.record(endpointId, why === null ? others : [{ option, why }, ...others])
  }

  problems(): Problem[] {
    const { catalog, nodeId, hasRuntime } = this.#o
    const own = catalog.endpointsOfNode(nodeId)
    const used = new Set(own.map(({ networkId }) => networkId))
    const ofNetworks = (["docker", "podman"] as const).flatMap((runtime) => {
      const isHere = hasRuntime(runtime)
      const networks = [...catalog.networks.values()].filter(({ id }) => isHere || used.has(id))
      return networks.flatMap((network) => networkOptionProblems(runtime, network))
    })
    const ofContainers = own.flatMap(({ id, name, tenant }) =>
      (this.#byEndpoint.get(id) ?? []).map((ignored) =>
        problemOfTenant(optionProblem(`container ${name}`, ignored), tenant),
      ),
    )
    return [...ofNetworks, ...ofContainers]
  }
}
