/** The first step of the start, which needs no cluster: the run directory, signals, ports and the kernel. */
import { acquireDaemonLock } from "../agent/host/daemon-lock.ts"
import { ensurePrivateDir, loadIdentity } from "../agent/host/identity.ts"
import { kernelStateFile, prepareRunDir, recordDataDir } from "../agent/host/run-dir.ts"
import { parseHttpAddress } from "../api/http-address.ts"
import { LinuxKernel } from "../kernel/linux-kernel.ts"
import { networkFileSystem } from "../linux/mounts.ts"
import { raiseOpenFilesLimit, requireCapabilities } from "../linux/process.ts"
import { systemClock } from "../linux/system-clock.ts"
import { parseAddress } from "../transport/address.ts"
import { openAuditOutputs } from "./audit/audit.ts"
import { checkListenAddresses } from "./check-listen-addresses.ts"
import { handleStopSignals, handleUncaughtErrors } from "./process-events.ts"
import { requireEmptyDataDir } from "./restore/restore-backup.ts"
import type { DaemonOptions, Startup } from "./startup.ts"

export type Host = Awaited<ReturnType<typeof prepareHost>>

/** Makes this process the only daemon of its run directory and checks that its ports are free. */
export async function prepareHost({ options, components, stop }: Startup) {
  const { log, runDir, dataDir } = options
  requireCapabilities()
  const bind = parseAddress(options.bind)
  const http = parseHttpAddress(options.http ?? "off")
  prepareRunDir(runDir)
  const lock = acquireDaemonLock(runDir)
  components.add({ lock: { close: () => lock.release() } })
  recordDataDir(runDir, dataDir)
  const openFiles = raiseOpenFilesLimit()
  components.add({
    signals: { close: handleStopSignals(() => stop(0)) },
    uncaughtErrors: { close: handleUncaughtErrors(log, stop) },
  })
  const auditOutputs = openAuditOutputs(options.audit, systemClock, log)
  components.add({ auditFile: auditOutputs.file })
  ensurePrivateDir(dataDir)
  if (options.restore) requireEmptyDataDir(dataDir)
  const known = loadIdentity(dataDir)
  const isServer = known ? known.role === "server" : options.mode === "serve" || options.server
  await checkListenAddresses([
    ...(isServer ? [{ option: "--bind", ...bind } as const] : []),
    ...(http ? [{ option: "--http", host: http.hostname, port: http.port } as const] : []),
  ])
  const kernel = new LinuxKernel({ stateFile: kernelStateFile(runDir) })
  components.add({ kernelSockets: kernel })
  return { kernel, bind, http, auditOutputs, openFiles }
}

export function warnAboutHost({ dataDir, log }: DaemonOptions, { openFiles }: Host): void {
  if (openFiles.short)
    log.warn("the open-files limit is low and restricts the number of blocking requests", { limit: openFiles.limit })
  const type = networkFileSystem(dataDir)
  if (type !== null)
    log.warn("the data directory is on a network file system, where the store may be damaged", { dataDir, type })
}
