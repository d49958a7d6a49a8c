/** Finds the options of `serve`, `join` and `install` that have no effect on a node, or an unexpected one. */
import { existsSync } from "node:fs"
import { resolve } from "node:path"
import type { Identity } from "../../agent/host/identity.ts"
import type { Settings, BaseContext } from "../context.ts"
import { isLoopbackUrl } from "../loopback-url.ts"
import type { Origin } from "../option.ts"
import { KV_VALUE_MAX_BYTES } from "../../base/limits.ts"
import { etcdUrl } from "../../model/store/store-url.ts"
import { isHostPort } from "../../transport/address.ts"
import { BACKUP_OPTIONS } from "./backup-options.ts"
import type { DaemonValues } from "./options.ts"
import { STORE_OPTIONS } from "./store-options.ts"

export interface GivenOptions {
  mode: "serve" | "join"
  options: DaemonValues & { server?: boolean; "kv-prefix"?: string }
  origins: Readonly<Record<string, Origin>>
}

/** The node's present or future identity. Only the role is known before its first start. */
export type NodeFacts = Pick<Identity, "role"> &
  Partial<Pick<Identity, "name" | "kvPrefix" | "servers" | "store" | "wasClient" | "wasServer">>

/** Returns a warning for each option that has no effect, or an unexpected effect, on this node. */
export function ignoredOptions({ mode, options, origins }: GivenOptions, node: NodeFacts): string[] {
  const warnings: string[] = []
  const ignored = (name: string, why: string) => {
    if ((origins[name] ?? "default") !== "default") warnings.push(`--${name} has no effect: ${why}`)
  }
  const isClient = node.role === "client"
  const otherRole = isClient ? "server" : "client"
  const changeRole = `\`ovl node update ${node.name ?? "NAME"} --role ${otherRole}\` makes it a ${otherRole}`
  if (mode === "serve" && isClient && !node.wasServer)
    warnings.push(`serve starts no server: the data directory belongs to a client; ${changeRole}`)
  if (mode === "join" && options.server === isClient && !node.wasClient && !node.wasServer)
    ignored("server", `this node stays a ${node.role}; ${changeRole}`)
  if (node.name !== undefined && options.name !== node.name) ignored("name", `this node is named ${node.name}`)
  if (node.kvPrefix !== undefined && options["kv-prefix"] !== node.kvPrefix)
    ignored("kv-prefix", `the cluster keeps its prefix ${node.kvPrefix}`)
  if (options.nat && options["public-address"] !== undefined)
    ignored("public-address", "other nodes do not connect to a node with --nat")
  if (options.http !== "off" && !isLoopbackUrl(`http://${options.http}`))
    warnings.push(noLoopbackListener(options.http))
  for (const name of Object.keys(BACKUP_OPTIONS)) {
    if (isClient) ignored(name, "only servers save backups, and this node is a client")
    else if (name !== "backup-every" && !(options["backup-every"] && options["backup-dir"]))
      ignored(name, "it needs both an interval in --backup-every and --backup-dir")
  }
  for (const name of Object.keys(STORE_OPTIONS)) {
    if (isClient) ignored(name, "only servers have a store, and this node is a client")
    else if (name !== "store" && etcdUrl(options.store ?? node.store) === null) ignored(name, "the store is embedded")
  }
  if (!isClient) return warnings
  if (isHostPort(options["public-address"] ?? ""))
    warnings.push("--public-address:PORT has no effect: only the port of a server is used, and this node is a client")
  ignored("session-ttl-min", "this node is a client, and the setting of the servers applies")
  // Only a limit below the default causes a warning. A higher limit has an effect: it lets large values pass on to the
  // servers.
  if (options["kv-max-value"] < KV_VALUE_MAX_BYTES)
    warnings.push("--kv-max-value has no effect on transactions: this node is a client, and the servers check them")
  if (node.servers?.every((server) => portOf(server) !== portOf(options.bind)))
    ignored("bind", "a client only listens for servers that have moved, and they connect to their own port")
  return warnings
}

function noLoopbackListener(http: string): string {
  const lost = "local clients of Consul's API, /metrics and /healthz now need TLS and a token, or the Unix socket"
  return `--http ${http} replaces the loopback listener http://127.0.0.1:8500: ${lost}; --https serves other machines and keeps that listener`
}

/** Returns a warning for each option that has no effect because of this host or because of another option. */
export function ignoredOnHost(
  {
    origins,
    settings,
  }: Pick<BaseContext, "origins"> & { settings: Pick<Settings, "socket" | "runDir" | "quiet" | "verbose"> },
  { docker }: Pick<DaemonValues, "docker">,
): string[] {
  const warnings: string[] = []
  if (resolve(settings.socket) !== resolve(settings.runDir, "ovl.sock"))
    warnings.push("--socket has no effect: a daemon's socket is always ovl.sock in its run directory")
  if (origins.docker !== "default" && docker !== "off" && !existsSync(docker))
    warnings.push(`--docker has no effect until ${docker} exists`)
  if (settings.quiet && settings.verbose) warnings.push("--quiet has no effect: --verbose is set")
  return warnings
}

function portOf(address: string): number {
  return Number(address.slice(address.lastIndexOf(":") + 1))
}
