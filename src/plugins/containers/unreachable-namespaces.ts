/** Remembers the runtimes whose containers have network namespaces that ovl cannot open, for `ovl status`. */
import { OvlError, tryOr } from "../../base/errors.ts"
import { listPids } from "../../linux/process/descriptors.ts"
import { isNamespace } from "../../linux/namespaces.ts"
import { pathInRootOf } from "../../linux/process/process-root.ts"
import { type Problem, problemFromError } from "../../model/problem.ts"

/** A report ends after this time, because its runtime may be gone for good. */
const REPORTED_MS = 600_000

const HINTS = {
  docker_netns_unreachable: "run ovl and dockerd in the host's pid namespace, or let Docker's mounts reach the host",
  runtime_netns_unreachable: "run the runtime in the host's mount namespace, without PrivateMounts= or MountFlags=",
}

export class UnreachableNamespaces {
  /** The last failure of each runtime. `until` is on the monotonic clock. */
  readonly #byRuntime = new Map<string, { error: OvlError; until: number }>()

  constructor(private readonly code: keyof typeof HINTS) {}

  /** Records the failure, and returns it as an error. */
  report(runtime: string, netns: string): OvlError {
    const message = `cannot open the network namespace of a container of ${runtime}: ${netns} is in another mount namespace`
    const error = new OvlError(this.code, message, { hint: HINTS[this.code] })
    this.#byRuntime.set(runtime, { error, until: performance.now() + REPORTED_MS })
    return error
  }

  /** Records a failure to open `netns` if another process can open it. A wrong path is no fault of the host. */
  reportIfHidden(runtime: string, netns: string): void {
    const isSeenBy = (pid: number) => tryOr(false, () => isNamespace(pathInRootOf(pid, netns)))
    if (listPids().some(isSeenBy)) this.report(runtime, netns)
  }

  clear(runtime: string): void {
    this.#byRuntime.delete(runtime)
  }

  problems(): Problem[] {
    const current = [...this.#byRuntime.values()].filter(({ until }) => performance.now() < until)
    return current.map(({ error }) => problemFromError(error, "error"))
  }
}
