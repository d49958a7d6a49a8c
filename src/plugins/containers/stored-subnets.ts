/**
 * Finds the subnets and pools that Docker and Podman have stored. These subnets have no route until Docker starts,
 * which is after ovl, or until Podman starts a container. So the files are read, and neither program is asked.
 */
import { existsSync, readdirSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { ADDRESS_BITS, formatSubnet, parseIp, subnetOfInterface } from "../../model/addresses/ip.ts"
import { DOCKER_POOLS } from "../../model/addresses/subnet-choice.ts"

const SNAP_SETTINGS = "/var/snap/docker/current/config/daemon.json"
const DOCKER_ROOTS = ["/var/lib/docker", "/var/snap/docker/common/var-lib-docker"]
/** Files, and directories of files, that may name another data directory for Docker. */
const DOCKER_SETTINGS = [
  "/etc/docker/daemon.json",
  SNAP_SETTINGS,
  "/etc/default/docker",
  "/etc/sysconfig/docker",
  "/etc/conf.d/docker",
  "/etc/systemd/system/docker.service",
  "/etc/systemd/system/docker.service.d",
]
const DOCKER_ROOT_SETTING = /(?:--|")(?:data-root|graph)["\s:=]+(\/[^"'\s]+)/g
/** Docker's network store, a bbolt database whose values are JSON. Its free pages may still hold removed networks. */
const DOCKER_STORE = "network/files/local-kv.db"

const PODMAN_DIRECTORIES = ["/etc/containers/networks", "/etc/cni/net.d"]
/** A later file overrides an earlier one (containers.conf(5)). */
const PODMAN_SETTINGS = [
  "/usr/share/containers/containers.conf",
  "/etc/containers/containers.conf",
  "/etc/containers/containers.conf.d",
]
/** Only newer versions of Podman read these files as root, so their settings count besides the others. */
const PODMAN_NEWER_SETTINGS = [
  "/usr/share/containers/containers.conf.d",
  "/usr/share/containers/containers.rootful.conf.d",
  "/etc/containers/containers.rootful.conf.d",
  "/root/.config/containers/containers.conf",
  "/root/.config/containers/containers.conf.d",
]
/** The defaults of `default_subnet` and `default_subnet_pools`. */
const PODMAN_SUBNET = ["10.88.0.0/16"]
const PODMAN_POOLS = ["10.89.0.0/16", "10.90.0.0/15", "10.92.0.0/14", "10.96.0.0/11", "10.128.0.0/9"]
const PODMAN_DIRECTORY_SETTING = /^\s*network_config_dir\s*=\s*["'](\/[^"']+)/gm

/** Matches a subnet in the stored JSON. `Pool` occurs in JSON inside JSON strings, where quotes are escaped. */
const SUBNET = /"(?:AddressIPv[46]|Pool|bip|subnet)\\*"\s*:\s*\\*"([\da-f.:]+)\\*\/(\d+)/gi
/** Matches a pool in JSON, in TOML and in a flag of dockerd. */
const POOL = /\bbase["'\s:=]+([\da-f.:]+)\/(\d+)/gi
const BRIDGE_SUBNET = /\b(?:bip|default_subnet)["'\s:=]+([\da-f.:]+)\/(\d+)/gi
const OWN_NETWORK = /"(?:driver|type)"\s*:\s*"ovl"/
const REQUESTED_SUBNET = /"PreferredPool\\":\\"([\da-f.:]+)\/(\d+)/gi

/**
 * Returns the subnets in Docker's and Podman's files, and skips unreadable files. `dockerRoot` is the data directory
 * that Docker last reported. Only tests pass `root`.
 */
export function storedSubnets(dockerRoot: string | null, root = "/"): string[] {
  const dockerRoots = [
    dockerRoot ?? [],
    DOCKER_ROOTS,
    pathsIn(DOCKER_ROOT_SETTING, textsAt(root, DOCKER_SETTINGS)),
  ].flat()
  const paths = new Set([...dockerRoots.map((each) => join(each, DOCKER_STORE)), ...DOCKER_SETTINGS])
  return [...new Set(subnetsIn(SUBNET, [...textsAt(root, [...paths]), ...podmanNetworks(root)]))]
}

/** Whether a Docker engine is installed. The snap puts no dockerd into PATH. */
export function hasDocker(): boolean {
  return Bun.which("dockerd") !== null || existsSync(SNAP_SETTINGS)
}

/**
 * Returns the subnets from which Docker creates its bridges. `reported` has the pools that the engine last reported, or
 * is null. The files count too, because the engine may be down, and reads them at its next start.
 */
export function dockerPools(reported: readonly string[] | null, root = "/"): string[] {
  const settings = settingsAt(root, DOCKER_SETTINGS)
  const configured = subnetsIn(POOL, settings)
  const hasDefaults = (reported ?? configured).length === 0
  return [...(hasDefaults ? DOCKER_POOLS : (reported ?? [])), ...configured, ...subnetsIn(BRIDGE_SUBNET, settings)]
}

/** Returns Podman's pools, its default subnet, and the subnets of its networks that are not ovl's. */
export function podmanPools(root = "/"): string[] {
  const settings = settingsAt(root, PODMAN_SETTINGS)
  const last = (pattern: RegExp) =>
    settings.map((text) => subnetsIn(pattern, [text])).findLast(({ length }) => length > 0)
  const networks = podmanNetworks(root).filter((text) => !OWN_NETWORK.test(text))
  const newer = settingsAt(root, PODMAN_NEWER_SETTINGS)
  const inForce = (pattern: RegExp, defaults: string[]) => [
    ...(last(pattern) ?? defaults),
    ...subnetsIn(pattern, newer),
  ]
  return [...inForce(POOL, PODMAN_POOLS), ...inForce(BRIDGE_SUBNET, PODMAN_SUBNET), ...subnetsIn(SUBNET, networks)]
}

function podmanNetworks(root: string): string[] {
  const settings = settingsAt(root, [...PODMAN_SETTINGS, ...PODMAN_NEWER_SETTINGS])
  return textsAt(root, [...PODMAN_DIRECTORIES, ...pathsIn(PODMAN_DIRECTORY_SETTING, settings)])
}

/**
 * Returns the subnets that the creation of a Docker network asked for, which Docker's API mixes with those that Docker
 * chose. The list is empty if the store is unreadable. A record is JSON with sorted keys, so `ipamV4Config` and
 * `ipamV6Config` lie between `id` and `labels` (Network.MarshalJSON in libnetwork/network.go).
 */
export function requestedSubnets(dockerRoot: string, networkId: string): string[] {
  const record = new RegExp(`"id":"${RegExp.escape(networkId)}",[^\\0]*?"labels":`)
  const fields = record.exec(textsAt(dockerRoot, [DOCKER_STORE]).join())?.[0] ?? ""
  return subnetsIn(REQUESTED_SUBNET, [fields])
}

function subnetsIn(pattern: RegExp, texts: readonly string[]): string[] {
  const matches = texts.flatMap((text) => [...text.matchAll(pattern)])
  return matches.flatMap(([, address, prefix]) => subnetOf(address!, Number(prefix)))
}

function pathsIn(pattern: RegExp, texts: readonly string[]): string[] {
  return texts.flatMap((text) => [...text.matchAll(pattern)].map(([, path]) => path!))
}

/** Returns the subnet that contains the address, or an empty list if the address or the prefix length is invalid. */
function subnetOf(address: string, prefix: number): string[] {
  const ip = parseIp(address)
  if (ip === null || prefix === 0 || prefix > ADDRESS_BITS[ip.family]) return []
  return [formatSubnet(subnetOfInterface(`${address}/${prefix}`))]
}

/** Returns the texts of configuration files without comments. Of a directory, only the `.conf` files count. */
function settingsAt(root: string, paths: readonly string[]): string[] {
  const isJson = (text: string) => text.trimStart().startsWith("{")
  return textsAt(root, paths, ".conf").map((text) => (isJson(text) ? text : text.replace(/#.*/g, "")))
}

/** Returns the text of each file, and for a directory the texts of its files with the suffix, by name. */
function textsAt(root: string, paths: readonly string[], suffix = ""): string[] {
  return paths.flatMap((path) => {
    const names = tryOr([""], () => readdirSync(join(root, path)).filter((name) => name.endsWith(suffix)))
    return names.sort().flatMap((name) => tryOr([], () => [readFileSync(join(root, path, name), "utf8")]))
  })
}
