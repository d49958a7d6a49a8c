/**
 * Corrects a container's own line in its /etc/hosts. Docker 28 to 29.0.4 write the address of any IPAM plugin there as
 * `::ffff:10.0.1.2` (getEtcHostsAddrs in libnetwork/endpoint.go), so `hostname -i` prints that, or fails with musl.
 *
 * Both forms of a line have the same length and are written in place: the file is mounted into the container, and
 * Docker may append to it meanwhile.
 */
import { openSync, readdirSync, readSync, writeSync } from "node:fs"
import { join } from "node:path"
import { tryOr } from "../../../base/errors.ts"
import { closeAfter } from "../../../linux/libc.ts"
import { forEachInSlices } from "../../../linux/runtime/slices.ts"
import { bareIp } from "../../../model/addresses/ip.ts"
import { type EngineInfo, hasVersion } from "../docker-api.ts"
import { boundEndpoint, type PluginContext } from "../host.ts"

const MAPPED_PREFIX = "::ffff:"
const AFFECTED_VERSIONS = ">=28.0.0 <=29.0.4"
/** A container can enlarge its file at will, so only its beginning is read. */
const READ_MAX_BYTES = 65_536

/** The beginning of an endpoint's line in both forms, the folder of all containers, and its container's id if known. */
interface Line {
  mapped: string
  plain: string
  folder: string
  containerId: string | undefined
}

export class HostsFiles {
  /** `engine` gives null until Docker's API has answered. */
  constructor(
    private readonly context: Pick<PluginContext, "node" | "state" | "engineProcess">,
    private readonly engine: () => EngineInfo | null,
  ) {}

  /**
   * Call before the container's command starts. Docker's calls do not name a new container, and its API does not answer
   * during a boot, so the files of the containers that may be starting are searched for the address. Never rejects.
   */
  async correct(dockerEndpoint: string): Promise<void> {
    const line = this.#lineOf(dockerEndpoint)
    if (!line) return
    const ids = line.containerId ? [line.containerId] : this.#candidates(line.folder, dockerEndpoint)
    await forEachInSlices(ids, (id) => replace(join(line.folder, id, "hosts"), line.mapped, line.plain))
  }

  /** Call in Leave. Docker then removes the line, which it recognises only in its own form. */
  restore(dockerEndpoint: string): void {
    const line = this.#lineOf(dockerEndpoint)
    if (line?.containerId) replace(join(line.folder, line.containerId, "hosts"), line.plain, line.mapped)
  }

  /** Returns the ids of all containers but those that run on ovl's networks in another namespace than the endpoint's. */
  #candidates(folder: string, dockerEndpoint: string): string[] {
    const { node, state } = this.context
    const own = state.bindings.get(dockerEndpoint)?.sandbox
    const others = state.bindings
      .values()
      .filter((each) => !each.isOfEarlierEngine && ![null, own].includes(each.sandbox))
    const running = new Set(others.map(({ id }) => node.clusterState.endpoints.get(id)?.owner?.id))
    return tryOr([], () => readdirSync(folder)).filter((id) => !running.has(id))
  }

  /** Returns null if the endpoint needs no correction. */
  #lineOf(dockerEndpoint: string): Line | null {
    const { state, engineProcess } = this.context
    const endpoint = boundEndpoint(this.context, dockerEndpoint)
    const engine = this.engine()
    const isAffected = engine === null || hasVersion(engine, AFFECTED_VERSIONS)
    if (!isAffected || state.dataRoot === null || !endpoint?.ip) return null
    const address = bareIp(endpoint.ip)
    return {
      mapped: `\n${MAPPED_PREFIX}${address}\t`,
      plain: `\n${address}\t${" ".repeat(MAPPED_PREFIX.length)}`,
      folder: engineProcess.pathOf(join(state.dataRoot, "containers")),
      containerId: endpoint.owner?.id,
    }
  }
}

/** Errors are ignored: a container that has never started has no file, and no start must fail for this correction. */
function replace(path: string, from: string, to: string): void {
  tryOr(null, () =>
    closeAfter(openSync(path, "r+"), (fd) => {
      const buffer = Buffer.allocUnsafe(READ_MAX_BYTES)
      const at = buffer.subarray(0, readSync(fd, buffer)).indexOf(from)
      if (at >= 0) writeSync(fd, to, at)
    }),
  )
}
