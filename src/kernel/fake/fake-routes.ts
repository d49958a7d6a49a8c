import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import type { WorkloadRoutes } from "../../model/routing/workload-routes.ts"
import type { RouteDriver } from "../kernel.ts"

export class FakeRoutes implements RouteDriver {
  readonly written = new Map<NamespacePath, WorkloadRoutes>()

  namespaces(): NamespacePath[] {
    return [...this.written.keys()]
  }

  set(...[wanted, each]: Parameters<RouteDriver["set"]>): void {
    for (const [ns, state] of wanted)
      each(ns, () => {
        const isSame = Bun.deepEquals(this.written.get(ns) ?? null, state)
        if (state) this.written.set(ns, state)
        else this.written.delete(ns)
        return isSame ? [] : ["routes"]
      })
  }
}
