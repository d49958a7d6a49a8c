/** The files from which aardvark-dns, the name server of Podman's bridge networks, answers (its config.md). */
import { readdirSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { canonicalIp } from "../../model/addresses/ip.ts"
import { foldName } from "../../model/names.ts"

/** Of a rootful Podman; only that can use ovl's networks. */
export const AARDVARK_DIRECTORY = "/run/containers/networks/aardvark-dns"
const PID_FILE = "aardvark.pid"
const INTERNAL_SUFFIX = "%int"

export interface BridgeNetwork {
  /** The addresses of its name server. */
  servers: string[]
  /** Its name server forwards nothing. */
  internal: boolean
  containerIds: Set<string>
  /** In lower case. */
  names: Set<string>
}

/** The first line has the server's addresses; each further one a container's id, addresses by family, and names. */
export function parseAardvarkFile(fileName: string, text: string): BridgeNetwork {
  const [head = [], ...containers] = text.split("\n").map((line) => line.split(" "))
  return {
    servers: (head[0] ?? "").split(",").flatMap((address) => canonicalIp(address) ?? []),
    internal: fileName.endsWith(INTERNAL_SUFFIX),
    containerIds: new Set(containers.flatMap(([id]) => id || [])),
    names: new Set(containers.flatMap(([, , , names]) => (names ? foldName(names).split(",") : []))),
  }
}

export function readBridgeNetworks(): BridgeNetwork[] {
  return tryOr([], () => readdirSync(AARDVARK_DIRECTORY))
    .filter((name) => name !== PID_FILE)
    .sort()
    .flatMap((name) => tryOr([], () => [parseAardvarkFile(name, readFileSync(join(AARDVARK_DIRECTORY, name), "utf8"))]))
}
