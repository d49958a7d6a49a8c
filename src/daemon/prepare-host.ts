/** The first step of the start, which needs no cluster: the run directory, signals, ports and the kernel. */
import type { NamedComponents } from "../agent/components.ts"
import { existsSync, fstatSync } from "node:fs"
import { createServer } from "node:net"
import { ensurePrivateDir, loadIdentity } from "../agent/host/identity.ts"
import {
  acquireDaemonLock,
  kernelStateFile,
  prepareRunDir,
  recordDataDir,
  workloadsDir,
} from "../agent/host/run-dir.ts"
import { LogKeeper } from "../agent/workload/log-keeper.ts"
import { parseHttpAddress } from "../api/http-address.ts"
import { AssertionError } from "../base/assert.ts"
import { asOvlError, nullOnCode, OvlError } from "../base/errors.ts"
import type { Log } from "../base/log.ts"
import { LinuxKernel } from "../kernel/linux-kernel.ts"
import { HOST_MARKER_FILE } from "../linux/host/installed-service.ts"
import { networkFileSystem } from "../linux/files/mounts.ts"
import { raiseOpenFilesLimit, requireCapabilities } from "../linux/process/process.ts"
import { systemClock } from "../linux/runtime/system-clock.ts"
import { familyOf } from "../model/addresses/ip.ts"
import { hasSubnet } from "../overlay/egress-ipv4.ts"
import { formatAddress, type HostPort, parseAddress } from "../transport/address.ts"
import { openAuditOutputs } from "./audit/audit.ts"
import type { DaemonOptions, Startup } from "./startup.ts"

export type Host = Awaited<ReturnType<typeof prepareHost>>

/** Makes this process the only daemon of its run directory and checks that its ports are free. */
export async function prepareHost({ options, components, stop }: Startup) {
  const { log, runDir, dataDir } = options
  requireCapabilities()
  const bind = parseAddress(options.bind)
  const http = parseHttpAddress(options.http ?? "off")
  const https = parseHttpAddress(options.https ?? "off")
  const dns = parseHttpAddress(options.dns ?? "off")
  prepareRunDir(runDir)
  components.add({ logKeeper: new LogKeeper(workloadsDir(runDir), systemClock) })
  const lock = acquireDaemonLock(runDir)
  components.add({ lock: { close: () => lock.release() } })
  recordDataDir(runDir, dataDir)
  const openFiles = raiseOpenFilesLimit()
  components.add({
    signals: { close: handleStopSignals(() => stop(0)) },
    uncaughtErrors: { close: handleUncaughtErrors(log, stop) },
  })
  const auditOutputs = openAuditOutputs(options.audit, systemClock, log)
  components.add<NamedComponents["host"]>({ auditFile: auditOutputs.file })
  ensurePrivateDir(dataDir)
  if (options.restore) (await import("./restore/restore-backup.ts")).requireEmptyDataDir(dataDir)
  const known = loadIdentity(dataDir)
  const isServer = known ? known.role === "server" : options.mode === "serve" || options.server
  const listenAddresses = [
    ...(isServer ? [{ option: "--bind", ...bind } as const] : []),
    ...(http ? [{ option: "--http", host: http.hostname, port: http.port } as const] : []),
    ...(https ? [{ option: "--https", host: https.hostname, port: https.port } as const] : []),
    ...(dns ? [{ option: "--dns", host: dns.hostname, port: dns.port } as const] : []),
  ]
  // The ports are checked before anything is created: a start that fails because of a port must leave neither a new
  // cluster nor a new node behind.
  for (const each of listenAddresses) await checkPort(each)
  const isLabHost = existsSync(HOST_MARKER_FILE)
  const kernel = new LinuxKernel({ stateFile: kernelStateFile(runDir), setsDefaultSysctls: isLabHost })
  components.add({ kernelSockets: kernel })
  return { lock, kernel, isLabHost, bind, http, https, dns, auditOutputs, openFiles }
}

export function warnAboutHost({ dataDir, log }: DaemonOptions, { openFiles }: Host): void {
  if (openFiles.short)
    log.warn("the open-files limit is low and restricts the number of blocking requests", { limit: openFiles.limit })
  const type = networkFileSystem(dataDir)
  if (type !== null)
    log.warn("the data directory is on a network file system, where the store may be damaged", { dataDir, type })
}

/** Warns if `--egress-subnet` has no effect: an egress bridge keeps its subnet for as long as the bridge exists. */
export function warnAboutEgressSubnet({ egressSubnet, log }: DaemonOptions, kernel: Host["kernel"]): void {
  if (egressSubnet === null) return
  const own = nullOnCode("egress_bridge_taken", () => kernel.observeEgress())
  const current = own?.bridge.addresses.find((each) => !each.includes(":"))
  if (current === undefined || hasSubnet(current, egressSubnet)) return
  log.warn("--egress-subnet has no effect while the egress bridge has another subnet", {
    current,
    hint: "it applies after `ovl down` or a reboot; both stop the workloads, and only those with a restart policy return",
  })
}

/** An address to listen on, and the option that sets it. */
export interface ListenAddress {
  option: "--bind" | "--http" | "--https" | "--dns"
  host: string
  port: number
}

/**
 * Turns the bind address `0.0.0.0` into `::`, so that it covers both address families. A node with an IPv4 `vtep` keeps
 * `0.0.0.0` if the kernel lacks IPv6, or if another program has the port on IPv6.
 */
export async function inBothFamilies(bind: HostPort, vtep: string, log: Log): Promise<HostPort> {
  if (bind.host !== "0.0.0.0") return bind
  const both = { ...bind, host: "::" }
  const error = familyOf(vtep) === 6 ? null : await checkPort({ option: "--bind", ...both }).catch(asOvlError)
  if (!error) return both
  if (error.code === "port_in_use") log.warn("listening on IPv4 only", { why: error.message })
  return bind
}

/** Checks that a port is free. Errors: port_in_use (conflict), address_not_local (invalid), port_unusable. */
export async function checkPort({ option, host, port }: ListenAddress): Promise<void> {
  const server = createServer()
  try {
    await new Promise<void>((resolve, reject) => {
      server.once("error", reject)
      server.listen({ host, port, exclusive: true }, resolve)
    })
    await new Promise<void>((resolve) => server.close(() => resolve()))
    if (option === "--dns") (await Bun.udpSocket({ hostname: host, port })).close()
  } catch (cause) {
    throw refusal(option, formatAddress({ host, port }), cause)
  }
}

function refusal(option: ListenAddress["option"], address: string, cause: unknown): OvlError {
  const { code, message } = cause as NodeJS.ErrnoException
  if (code === "EADDRINUSE")
    return new OvlError("port_in_use", `cannot listen on ${address}: the port is in use`, {
      hint: `stop the program that uses it, or choose another port with ${option} ADDR:PORT`,
      cause,
    })
  if (code === "EADDRNOTAVAIL")
    return new OvlError("address_not_local", `cannot listen on ${address}: this host has no such address`, {
      hint: `use an address of this host with ${option} ADDR:PORT`,
      cause,
    })
  return new OvlError("port_unusable", `cannot listen on ${address}: ${message}`, {
    hint: `choose another with ${option} ADDR:PORT`,
    cause,
  })
}

/** Exit status after a failed assertion: EX_SOFTWARE of sysexits(3). A service manager restarts the daemon. */
const INTERNAL_ERROR_STATUS = 70
const STDERR = 2

/** Calls `stop` on SIGTERM and SIGINT. Returns the function that removes the signal handlers. */
function handleStopSignals(stop: () => void): () => void {
  const signals = ["SIGTERM", "SIGINT"] as const
  for (const signal of signals) process.on(signal, stop)
  // Ignore SIGHUP unless stderr may be a terminal. Log rotation scripts send SIGHUP, and systemd counts an exit by that
  // signal as clean and would not restart the service.
  const ignore = () => {}
  const mayBeTerminal = fstatSync(STDERR).isCharacterDevice()
  if (!mayBeTerminal) process.on("SIGHUP", ignore)
  return () => {
    process.off("SIGHUP", ignore)
    for (const signal of signals) process.off(signal, stop)
  }
}

/**
 * Logs uncaught errors. The daemon continues, so that an error in one request does not end the others; only a failed
 * assertion stops it, because its state may be wrong. The data plane works without the daemon.
 */
function handleUncaughtErrors(log: Log, stop: (status: number) => void): () => void {
  const handle = (thrown: unknown) => {
    log.error("internal error", { why: thrown instanceof Error ? (thrown.stack ?? thrown.message) : String(thrown) })
    if (thrown instanceof AssertionError) stop(INTERNAL_ERROR_STATUS)
  }
  const kinds = ["uncaughtException", "unhandledRejection"] as const
  for (const kind of kinds) process.on(kind, handle)
  return () => {
    for (const kind of kinds) process.off(kind, handle)
  }
}
