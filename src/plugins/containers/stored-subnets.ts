/**
 * Finds the subnets of the networks that Docker and Podman have stored. These subnets have no route until Docker
 * starts, which is after ovl, or until Podman starts a container. So the files are read, and neither program is asked.
 */
import { readdirSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { ADDRESS_BITS, formatSubnet, parseIp } from "../../model/addresses/ip.ts"

const DOCKER_ROOTS = ["/var/lib/docker", "/var/snap/docker/common/var-lib-docker"]
/** Files, and directories of files, that may name another data directory for Docker. */
const DOCKER_SETTINGS = [
  "/etc/docker/daemon.json",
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
const PODMAN_SETTINGS = ["/etc/containers/containers.conf", "/etc/containers/containers.conf.d"]
const PODMAN_DIRECTORY_SETTING = /^\s*network_config_dir\s*=\s*["'](\/[^"']+)/gm

/** Matches a subnet in the stored JSON. `Pool` occurs in JSON inside JSON strings, where quotes are escaped. */
const SUBNET = /"(?:AddressIPv[46]|Pool|bip|subnet)\\*"\s*:\s*\\*"([\da-f.:]+)\\*\/(\d+)/gi
const REQUESTED_SUBNET = /"PreferredPool\\":\\"([\da-f.:]+)\/(\d+)/gi

/**
 * Returns the subnets in Docker's and Podman's files, and skips unreadable files. `dockerRoot` is the data directory
 * that Docker last reported. Only tests pass `root`.
 */
export function storedSubnets(dockerRoot: string | null, root = "/"): string[] {
  const find = (pattern: RegExp, paths: readonly string[]) =>
    paths.flatMap((path) => textsAt(join(root, path))).flatMap((text) => [...text.matchAll(pattern)])
  const named = (pattern: RegExp, paths: readonly string[]) => find(pattern, paths).map(([, path]) => path!)
  const dockerRoots = [dockerRoot ?? [], DOCKER_ROOTS, named(DOCKER_ROOT_SETTING, DOCKER_SETTINGS)].flat()
  const paths = new Set([
    ...dockerRoots.map((each) => join(each, DOCKER_STORE)),
    ...DOCKER_SETTINGS,
    ...PODMAN_DIRECTORIES,
    ...named(PODMAN_DIRECTORY_SETTING, PODMAN_SETTINGS),
  ])
  return [...new Set(find(SUBNET, [...paths]).flatMap(([, address, prefix]) => subnetOf(address!, Number(prefix))))]
}

/**
 * Returns the subnets that the creation of a Docker network asked for, which Docker's API mixes with those that Docker
 * chose. The list is empty if the store is unreadable. A record is JSON with sorted keys, so `ipamV4Config` and
 * `ipamV6Config` lie between `id` and `labels` (Network.MarshalJSON in libnetwork/network.go).
 */
export function requestedSubnets(dockerRoot: string, networkId: string): string[] {
  const record = new RegExp(`"id":"${RegExp.escape(networkId)}",[^\\0]*?"labels":`)
  const fields = record.exec(textsAt(join(dockerRoot, DOCKER_STORE)).join())?.[0] ?? ""
  return [...fields.matchAll(REQUESTED_SUBNET)].flatMap(([, address, prefix]) => subnetOf(address!, Number(prefix)))
}

/** Returns the subnet that contains the address, or an empty list if the address or the prefix length is invalid. */
function subnetOf(address: string, prefix: number): string[] {
  const ip = parseIp(address)
  if (ip === null || prefix === 0 || prefix > ADDRESS_BITS[ip.family]) return []
  const hostBits = BigInt(ADDRESS_BITS[ip.family] - prefix)
  return [formatSubnet({ family: ip.family, address: (ip.value >> hostBits) << hostBits, prefix })]
}

/** Returns the text of a file, or the texts of the files in a directory. */
function textsAt(path: string): string[] {
  const inside = tryOr([], () => readdirSync(path).map((name) => join(path, name)))
  return [path, ...inside].flatMap((file) => tryOr([], () => [readFileSync(file, "utf8")]))
}
