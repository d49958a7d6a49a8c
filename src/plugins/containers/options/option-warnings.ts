/**
 * Keeps the options that this node's networks and containers were given without effect, for `ovl status`. Podman and
 * CNI runtimes pass a container's options only at its start, so their options are kept in a file. Docker's API shows a
 * container's options at any time.
 */
import * as z from "zod"
import type { AgentContext } from "../../../agent/components.ts"
import { STATE_FILES } from "../../../agent/host/data-files.ts"
import type { StateFile, StateFiles } from "../../../agent/host/state-file.ts"
import { problemOfTenant } from "../../../model/tenants/tenant.ts"
import { type IgnoredOption, networkOptionProblems, optionProblem } from "./option-checks.ts"
import type { Problem } from "../../../model/problem.ts"

const OPTIONS_PER_ENDPOINT_MAX = 32

/** The ignored options of each container, by endpoint id. */
const fileSchema = z.record(z.string(), z.array(z.object({ option: z.string(), why: z.string() })))

export interface OptionWarningsOptions extends Pick<AgentContext, "nodeId" | "clusterState"> {
  stateFiles: StateFiles
  /** True if the runtime can use the networks on this host. */
  hasRuntime: (runtime: "docker" | "podman") => boolean
}

export class OptionWarnings {
  readonly #deps: OptionWarningsOptions
  readonly #file: StateFile<z.infer<typeof fileSchema>>
  readonly #byEndpoint: Map<string, IgnoredOption[]>

  constructor(options: OptionWarningsOptions) {
    this.#deps = options
    const content = () => Object.fromEntries(this.#byEndpoint)
    this.#file = options.stateFiles.open(STATE_FILES.ignoredOptions, fileSchema, { content })
    this.#byEndpoint = new Map(Object.entries(this.#file.load() ?? {}))
  }

  /** Replaces the list of an endpoint's ignored options. Call at each start of a container. Never throws. */
  record(endpointId: string, ignored: readonly IgnoredOption[]): void {
    if (ignored.length === 0 && !this.#byEndpoint.has(endpointId)) return
    this.#byEndpoint.set(endpointId, ignored.slice(0, OPTIONS_PER_ENDPOINT_MAX))
    for (const [id, options] of this.#byEndpoint)
      if (options.length === 0 || !this.#deps.clusterState.endpoints.has(id)) this.#byEndpoint.delete(id)
    this.#file.changed()
  }

  /** Sets or, with null, ends the warning for one option of a running container. Never throws. */
  replace(endpointId: string, option: string, why: string | null): void {
    const others = (this.#byEndpoint.get(endpointId) ?? []).filter((each) => each.option !== option)
    this.record(endpointId, why === null ? others : [{ option, why }, ...others])
  }

  problems(): Problem[] {
    const { clusterState, nodeId, hasRuntime } = this.#deps
    const own = clusterState.endpointsOfNode(nodeId)
    const used = new Set(own.map(({ networkId }) => networkId))
    const networkProblems = (["docker", "podman"] as const).flatMap((runtime) => {
      const isHere = hasRuntime(runtime)
      const networks = [...clusterState.networks.values()].filter(({ id }) => isHere || used.has(id))
      return networks.flatMap((network) => networkOptionProblems(runtime, network))
    })
    const containerProblems = own.flatMap(({ id, name, tenant }) =>
      (this.#byEndpoint.get(id) ?? []).map((ignored) =>
        problemOfTenant(optionProblem(`container ${name}`, ignored), tenant),
      ),
    )
    return [...networkProblems, ...containerProblems]
  }
}
