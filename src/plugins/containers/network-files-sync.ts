/** Keeps the files of installed integrations in step with the cluster's networks. */
import { mkdirSync } from "node:fs"
import { messageOf } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { Events, LocalMember } from "../../agent/services.ts"
import { isInstalled, type NetworkFiles, syncNetworkFiles } from "./network-files.ts"

/** Also notices an integration that was installed meanwhile, and files that others have changed. */
const COMPARE_INTERVAL_MS = 10_000
const COMPARED_EVENTS: readonly string[] = ["network_created", "network_removed"]

export interface NetworkFilesSyncOptions {
  node: Pick<LocalMember, "catalog">
  events: Events
  /** Resolves when the catalog has caught up with the cluster. */
  synced: Promise<void>
  integrations: readonly NetworkFiles[]
  /** Path of the daemon's API socket. */
  socket: string
  log: Log
}

export function startNetworkFilesSync(options: NetworkFilesSyncOptions): { close: () => void } {
  const { node, synced, integrations, socket, log } = options
  let closed = false
  /** By runtime, so that a lasting failure is logged once. */
  const failures = new Map<string, string>()
  const compare = () => {
    // Without a catalog, all files would be removed.
    if (closed || node.catalog.revision === 0) return
    for (const files of integrations.filter((each) => isInstalled(each))) {
      try {
        mkdirSync(files.directory, { recursive: true })
        const changes = syncNetworkFiles(files, node.catalog.networks.values(), { socket })
        for (const { path, action, why } of changes)
          if (action !== "kept") log.info("network file changed", { path, action })
          else if (failures.get(path) !== why) {
            failures.set(path, why!)
            log.warn("a network has another program's file", { path })
          }
        failures.delete(files.runtime)
      } catch (error) {
        const why = messageOf(error)
        if (failures.get(files.runtime) !== why) log.warn("cannot write network files", { runtime: files.runtime, why })
        failures.set(files.runtime, why)
      }
    }
  }
  void synced.then(compare)
  const unsubscribe = options.events.subscribe((event) => {
    if (COMPARED_EVENTS.includes(event.type)) compare()
  })
  const interval = setInterval(() => void synced.then(compare), COMPARE_INTERVAL_MS)
  return {
    close: () => {
      closed = true
      clearInterval(interval)
      unsubscribe()
    },
  }
}
