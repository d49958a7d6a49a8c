/** Keeps the files that workloads see as their own in /etc up to date. */
import { existsSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { AgentContext } from "../components.ts"
import { WorkloadPaths, type WorkloadRecord } from "./record.ts"
import { NSSWITCH_CONF, nsswitchConfOf } from "./etc-mounts.ts"
import { workloadNsswitchConf } from "../../dns/nsswitch-conf.ts"
import { workloadResolvConf } from "../../dns/resolv-conf.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import { isDomainName } from "../../model/endpoints/aliases.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { readTextIfExists, rewriteInPlace } from "../../linux/files/atomic-files.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import { foldName } from "../../model/names.ts"
import { hasGateway } from "../../model/networks/network.ts"

export interface EtcFilesOptions extends Pick<AgentContext, "runDir" | "clusterState" | "nodeId"> {
  /** The host's search domains. */
  searchDomains: () => readonly string[]
}

export class EtcFiles {
  /** The text of /etc/hosts that was last written for each workload. */
  readonly #hosts = new WeakMap<WorkloadRecord, string>()
  /** Whether each workload had closed egress when its nsswitch.conf was last written. */
  readonly #wasClosed = new WeakMap<WorkloadRecord, boolean>()

  constructor(private readonly deps: EtcFilesOptions) {}

  write(record: WorkloadRecord): void {
    const { clusterState, searchDomains, runDir, nodeId } = this.deps
    const workload = { ...record, nodeId }
    const paths = new WorkloadPaths(runDir, record)
    const known = resolvConfText(clusterState, workload, searchDomains())
    // The networks may not be in the cluster state yet. A command that starts without the files would keep those of the
    // host.
    if (known === null && existsSync(paths.hosts)) return
    const resolvConf = known ?? workloadResolvConf([], searchDomains())
    const texts = { hosts: hostsText(clusterState, workload), hostname: record.hostname, resolvConf }
    writeEtcFiles(paths, texts)
    this.#writeNsswitchConf(record, paths)
    this.#hosts.set(record, texts.hosts)
  }

  /** Passes the host's nsswitch.conf on to the workloads that have files. */
  refreshNsswitchConf(records: readonly WorkloadRecord[]): void {
    for (const record of records) {
      const paths = new WorkloadPaths(this.deps.runDir, record)
      // A full run directory must not keep the mounts from being restored. The next `ovl exec` writes the file again.
      if (existsSync(paths.hosts)) tryOr(undefined, () => this.#writeNsswitchConf(record, paths))
    }
  }

  /** Writes the nsswitch.conf of each workload whose egress was closed or opened. Otherwise it reads no file. */
  followEgress(records: readonly WorkloadRecord[]): void {
    this.refreshNsswitchConf(records.filter((record) => this.#isClosed(record) !== this.#wasClosed.get(record)))
  }

  /** Writes the workload's files again. Does nothing if the workload has no files yet. */
  refresh(record: WorkloadRecord): void {
    if (existsSync(new WorkloadPaths(this.deps.runDir, record).hosts)) this.write(record)
  }

  /** Writes the workload's files again if some were deleted. Returns the paths of the restored files. */
  restore(record: WorkloadRecord): string[] {
    if (!this.#hosts.has(record)) return []
    const paths = new WorkloadPaths(this.deps.runDir, record)
    const all = [paths.hosts, paths.hostnameFile, paths.resolvConf, nsswitchConfOf(paths)]
    const deleted = all.filter((path) => !existsSync(path))
    if (deleted.length > 0) this.write(record)
    return deleted.filter((path) => existsSync(path))
  }

  /** Writes the workload's files again if its own names have changed. Otherwise it reads no file. */
  refreshNames(record: WorkloadRecord): void {
    const { clusterState, nodeId } = this.deps
    if (hostsText(clusterState, { ...record, nodeId }) !== this.#hosts.get(record)) this.refresh(record)
  }

  /** Does what `refreshNames` does for a workload with aliases. Call it when other endpoints have changed. */
  refreshAliases(record: WorkloadRecord): void {
    if (record.aliases?.length) this.refreshNames(record)
  }

  #writeNsswitchConf(record: WorkloadRecord, paths: WorkloadPaths): void {
    const isClosed = this.#isClosed(record)
    update(nsswitchConfOf(paths), workloadNsswitchConf(readTextIfExists(NSSWITCH_CONF) ?? "", isClosed), keepEdited)
    this.#wasClosed.set(record, isClosed)
  }

  /** A network that the cluster state lacks counts as the workload's record has it. */
  #isClosed({ networks }: WorkloadRecord): boolean {
    return networks.some((each) => (this.deps.clusterState.networks.get(each.id) ?? each).closedEgress)
  }
}

/**
 * Every workload's /etc/hosts begins with these lines. Beyond them it has only the workload's own names; all others are
 * resolved by the DNS listeners on the gateways of its networks.
 */
const LOCALHOST = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n"
/**
 * The host name of a workload without an address resolves to this one, as on a Debian host without a permanent address.
 */
const HOSTNAME_LOOPBACK = "127.0.1.1"

type EtcWorkload = Pick<WorkloadRecord, "name" | "tenant" | "hostname" | "networks" | "netns"> &
  Partial<Pick<WorkloadRecord, "aliases" | "addedHosts">> & { nodeId: string }

/**
 * Returns the text of /etc/hosts: localhost, the workload's names for each of its addresses, and the lines of
 * `--add-host`. A name that DNS answers with a service's address or with the workload's peers is left out, except for
 * the host name, to which programs bind.
 */
export function hostsText(clusterState: ClusterState, workload: EtcWorkload): string {
  let own = ""
  let withoutAddress = ""
  const isOfService = (name: string) => namesService(clusterState, workload, name)
  const aliases = (workload.aliases ?? []).filter((alias) => !isShared(clusterState, workload, alias))
  for (const network of workload.networks) {
    const endpoint = endpointOn(clusterState, workload, network.id)
    if (!endpoint) continue
    const qualified = `${workload.name}.${network.name}`
    const further = [workload.name, qualified, ...aliases].filter((name) => !isOfService(name))
    const names = new Set([workload.hostname, ...further])
    for (const address of addressesOf(endpoint)) own += `${bareIp(address)}\t${[...names].join(" ")}\n`
    withoutAddress ||= `${HOSTNAME_LOOPBACK}\t${[...names].join(" ")}\n`
  }
  const added = (workload.addedHosts ?? []).map(({ name, address }) => `${address}\t${name}\n`)
  return LOCALHOST + (own || withoutAddress) + added.join("")
}

/** True if another workload has the alias too, on a network of this workload that has a name server. */
function isShared(clusterState: ClusterState, { name, tenant, networks }: EtcWorkload, alias: string): boolean {
  if (!isDomainName(alias)) return false
  for (const { workload, networkId } of clusterState.endpointsOfAlias(alias, tenant)) {
    const network = networks.some(({ id }) => id === networkId) && clusterState.networks.get(networkId)
    if (workload !== name && network && hasGateway(network)) return true
  }
  return false
}

/** True for `<service>` and `<service>.<network>` on a network of the workload that has a name server. */
function namesService(clusterState: ClusterState, { networks }: EtcWorkload, name: string): boolean {
  return networks.some(({ id }) => {
    const network = clusterState.networks.get(id)
    if (!network || !hasGateway(network)) return false
    const suffix = foldName(`.${network.name}`)
    const unqualified = foldName(name).endsWith(suffix) ? name.slice(0, -suffix.length) : name
    return [name, unqualified].some((each) => clusterState.serviceNamed(id, each) !== undefined)
  })
}

/**
 * The text of /etc/resolv.conf names the gateways of the workload's networks, in order, and the host's search domains.
 * A network with several subnets counts with the gateway of the workload's own subnet, which is reachable directly.
 * Networks without a gateway add no name server. Returns null if no endpoint is known; the caller then keeps the
 * existing file.
 */
export function resolvConfText(
  clusterState: ClusterState,
  workload: EtcWorkload,
  search: readonly string[],
): string | null {
  const endpoints = workload.networks.flatMap(({ id }) => endpointOn(clusterState, workload, id) ?? [])
  const gateways = endpoints.flatMap(
    ({ networkId, ip }) =>
      (ip && subnetOfAddress(clusterState.networks.get(networkId)?.subnets ?? [], ip)?.gateway) || [],
  )
  return endpoints.length === 0 ? null : workloadResolvConf(gateways, search)
}

function endpointOn(
  clusterState: ClusterState,
  { name, tenant, netns, nodeId }: EtcWorkload,
  networkId: string,
): EndpointRecord | undefined {
  for (const endpoint of clusterState.endpointsOfWorkloadOn(nodeId, name, tenant))
    if (endpoint.networkId === networkId && endpoint.netns === netns) return endpoint
  return undefined
}

/** The mode of the files that a workload sees in /etc. */
const MODE = 0o644

export interface EtcTexts {
  hosts: string
  hostname: string
  resolvConf: string
}

export function writeEtcFiles(paths: WorkloadPaths, texts: EtcTexts): void {
  update(paths.hosts, texts.hosts, mergeHosts)
  update(paths.resolvConf, texts.resolvConf, keepEdited)
  rewriteInPlace(paths.hostnameFile, `${texts.hostname}\n`, MODE)
}

/** `merge` combines the user's version of the `written` text with the new text. */
type Merge = (current: string, written: string, next: string) => string

function update(path: string, next: string, merge: Merge): void {
  const copy = `${path}.written`
  const current = readTextIfExists(path)
  const written = readTextIfExists(copy)
  rewriteInPlace(path, current === null || written === null ? next : merge(current, written, next), MODE)
  // Keep a copy of the generated text, to find the user's edits at the next update. The workload does not see the copy.
  rewriteInPlace(copy, next, 0o600)
}

/** Returns the new text of /etc/hosts, followed by the lines that the user has added or edited. */
const mergeHosts: Merge = (current, written, next) => {
  const own = new Set([...linesOf(written), ...linesOf(next)])
  const added = linesOf(current).filter((line) => !own.has(line))
  return next + added.map((line) => `${line}\n`).join("")
}

/** An edited resolv.conf or nsswitch.conf is left alone, as Docker does with the former. */
const keepEdited: Merge = (current, written, next) => (current === written ? next : current)

function linesOf(text: string): string[] {
  return text.split("\n").filter((line) => line.trim() !== "")
}
