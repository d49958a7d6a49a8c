/** Keeps the files that workloads see as their own in /etc up to date. */
import { existsSync } from "node:fs"
import type { Catalog } from "../../model/catalog.ts"
import type { AgentContext } from "../components.ts"
import { WorkloadPaths, type WorkloadRecord } from "./record.ts"
import { workloadResolvConf } from "../../dns/resolv-conf.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoint.ts"
import { readTextIfExists, rewriteInPlace } from "../host/atomic-files.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import { foldName } from "../../model/names.ts"
import { hasGateway } from "../../model/network.ts"

export interface EtcFilesOptions extends Pick<AgentContext, "runDir" | "catalog"> {
  /** The host's search domains. */
  searchDomains: () => readonly string[]
}

export class EtcFiles {
  readonly #o: EtcFilesOptions
  /** The hosts text that was last written. */
  readonly #hosts = new WeakMap<WorkloadRecord, string>()

  constructor(options: EtcFilesOptions) {
    this.#o = options
  }

  write(record: WorkloadRecord): void {
    const { catalog, searchDomains, runDir } = this.#o
    const paths = new WorkloadPaths(runDir, record)
    const known = resolvConfText(catalog, record, searchDomains())
    // The networks may not be in the catalog yet. A command that starts without the files would keep those of the host.
    if (known === null && existsSync(paths.hosts)) return
    const resolvConf = known ?? workloadResolvConf([], searchDomains())
    const texts = { hosts: hostsText(catalog, record), hostname: record.hostname, resolvConf }
    writeEtcFiles(paths, texts)
    this.#hosts.set(record, texts.hosts)
  }

  /** As `write`, unless the workload has no files yet. */
  refresh(record: WorkloadRecord): void {
    if (existsSync(new WorkloadPaths(this.#o.runDir, record).hosts)) this.write(record)
  }

  /** As `refresh`, but reads no file unless the workload's own names have changed. */
  refreshNames(record: WorkloadRecord): void {
    if (hostsText(this.#o.catalog, record) !== this.#hosts.get(record)) this.refresh(record)
  }
}

/**
 * Contents of a workload's /etc/hosts and /etc/resolv.conf. The hosts file has only the workload's own names; all
 * others are resolved by the DNS listeners on the gateways of its networks.
 */
const LOCALHOST = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n"
/** As in Debian, for a host without a permanent address. */
const HOSTNAME_LOOPBACK = "127.0.1.1"

type EtcWorkload = Pick<WorkloadRecord, "name" | "tenant" | "hostname" | "networks" | "netns"> &
  Partial<Pick<WorkloadRecord, "aliases" | "addedHosts">>

/**
 * Localhost, and a line for each address of the workload: its names. The lines of `--add-host` follow. A name that DNS
 * answers with a service's address is left out, except for the host name, to which programs bind.
 */
export function hostsText(catalog: Catalog, workload: EtcWorkload): string {
  let own = ""
  let withoutAddress = ""
  const isOfService = (name: string) => namesService(catalog, workload, name)
  for (const network of workload.networks) {
    const endpoint = endpointOn(catalog, workload, network.id)
    if (!endpoint) continue
    const qualified = `${endpoint.workload}.${network.name}`
    const further = [endpoint.workload, qualified, ...(workload.aliases ?? [])].filter((name) => !isOfService(name))
    const names = new Set([workload.hostname, ...further])
    for (const address of addressesOf(endpoint)) own += `${bareIp(address)}\t${[...names].join(" ")}\n`
    withoutAddress ||= `${HOSTNAME_LOOPBACK}\t${[...names].join(" ")}\n`
  }
  const added = (workload.addedHosts ?? []).map(({ name, address }) => `${address}\t${name}\n`)
  return LOCALHOST + (own || withoutAddress) + added.join("")
}

/** True for `<service>` and `<service>.<network>` on a network of the workload that has a name server. */
function namesService(catalog: Catalog, { networks }: EtcWorkload, name: string): boolean {
  return networks.some(({ id }) => {
    const network = catalog.networks.get(id)
    if (!network || !hasGateway(network)) return false
    const suffix = foldName(`.${network.name}`)
    const unqualified = foldName(name).endsWith(suffix) ? name.slice(0, -suffix.length) : name
    return [name, unqualified].some((each) => catalog.serviceNamed(id, each) !== undefined)
  })
}

/**
 * Names the gateways of the workload's networks, in order, and the host's search domains. A network with several
 * subnets counts with the gateway of the workload's own subnet, which is reachable directly. Networks without a
 * gateway add no name server. Null if no endpoint is known; then keep the existing file.
 */
export function resolvConfText(catalog: Catalog, workload: EtcWorkload, search: readonly string[]): string | null {
  const endpoints = workload.networks.flatMap(({ id }) => endpointOn(catalog, workload, id) ?? [])
  const gateways = endpoints.flatMap(
    ({ networkId, ip }) => (ip && subnetOfAddress(catalog.networks.get(networkId)?.subnets ?? [], ip)?.gateway) || [],
  )
  return endpoints.length === 0 ? null : workloadResolvConf(gateways, search)
}

function endpointOn(
  catalog: Catalog,
  { name, tenant, netns }: EtcWorkload,
  networkId: string,
): EndpointRecord | undefined {
  for (const endpoint of catalog.endpointsOfWorkload(name, tenant))
    if (endpoint.networkId === networkId && endpoint.netns === netns) return endpoint
  return undefined
}

/**
 * Writes the files that a workload sees as its own in /etc, and keeps what people have changed in them. For comparison,
 * the text that was written last is stored beside each file.
 */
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
  const [current, written] = [readTextIfExists(path), readTextIfExists(copy)]
  rewriteInPlace(path, current === null || written === null ? next : merge(current, written, next), MODE)
  // Not visible in the workload.
  rewriteInPlace(copy, next, 0o600)
}

/** The new text, and after it the lines that were added or edited. */
const mergeHosts: Merge = (current, written, next) => {
  const own = new Set([...linesOf(written), ...linesOf(next)])
  const added = linesOf(current).filter((line) => !own.has(line))
  return next + added.map((line) => `${line}\n`).join("")
}

/** An edited resolv.conf is left alone, as Docker does. */
const keepEdited: Merge = (current, written, next) => (current === written ? next : current)

function linesOf(text: string): string[] {
  return text.split("\n").filter((line) => line.trim() !== "")
}
