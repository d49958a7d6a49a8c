/** Replaces the modules by which a daemon reaches its host, while this process loads them. All other code is the product's. */
import { join } from "node:path"
import { Host } from "../host.ts"

const ADAPTERS = {
  "linux/runtime/system-clock.ts": "clock.ts",
  "transport/tls/connect-tls.ts": "tls.ts",
  "transport/tls/request-join.ts": "tls.ts",
  "transport/tls/listen-tls.ts": "tls.ts",
  "agent/reachability/probe-socket.ts": "agent.ts",
  "agent/cluster-state/cache.ts": "agent.ts",
  "agent/servers/server-moved-listener.ts": "agent.ts",
}

/** Must be called before any of these modules is imported. Throws if one of them has moved. */
export function installAdapters(): void {
  const real = setImmediate
  const simulated = (task: () => void) => (Host.current.takesImmediates ? Host.current.soon(task) : real(task))
  Object.assign(globalThis, { setImmediate: simulated })
  Bun.plugin({
    name: "adapters",
    setup(build) {
      for (const [module, adapter] of Object.entries(ADAPTERS)) {
        Bun.resolveSync(`../../../src/${module}`, import.meta.dir)
        const contents = `export * from ${JSON.stringify(join(import.meta.dir, adapter))}`
        build.onLoad({ filter: new RegExp(`/src/${module}$`) }, () => ({ contents, loader: "ts" }))
      }
    },
  })
}
