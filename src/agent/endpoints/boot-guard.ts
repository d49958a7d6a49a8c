/**
 * Keeps a host that is attached to a secure network from sending that network's packets by its default route during a
 * boot. The installed daemon records the host's interfaces, and a unit that runs before the network writes the table
 * `inet ovl-host` from the record. The record is below /etc, because the data directory may be mounted only later.
 */
import { dirname } from "node:path"
import * as z from "zod"
import { messageOf, OvlError } from "../../base/errors.ts"
import { parseJson } from "../../base/json.ts"
import { dataDisk } from "../../linux/files/disk-thread.ts"
import type { HostMember } from "../../model/kernel/firewall.ts"
import { hostMembers } from "../../overlay/desired-rules.ts"
import type { AgentContext, Component } from "../components.ts"
import { readTextIfExists, removal, replacement } from "../../linux/files/atomic-files.ts"
import { unencryptedHostWarnings } from "../../model/endpoints/unencrypted-host.ts"
import type { Problem } from "../../model/problem.ts"

const recordSchema = z.array(
  z.object({
    device: z.string(),
    addresses: z.array(z.union([z.ipv4(), z.ipv6()])),
    subnets: z.array(z.union([z.cidrv4(), z.cidrv6()])),
    exposed: z.array(z.object({ port: z.int(), last: z.int().optional(), protocol: z.enum(["tcp", "udp"]) })),
    isSecure: z.boolean(),
  }),
)

/** Keeps the record at `path` current. The file exists only while the host is attached to a secure network. */
export class BootGuardRecord implements Component {
  /** False once the file is known to be absent, so that a host without a secure network reads nothing. */
  #mayExist = true
  #problems: Problem[] = []

  constructor(
    private readonly deps: Pick<AgentContext, "clusterState" | "nodeId">,
    private readonly path: string,
  ) {}

  /** A write that fails is a warning, and is repeated with the next batch. */
  applyBatch(): void {
    const members = hostMembers(this.deps.clusterState, this.deps.nodeId)
    const secureSubnets = members.flatMap(({ isSecure, subnets }) => (isSecure ? subnets : []))
    const text = secureSubnets.length > 0 ? `${JSON.stringify(members, null, 2)}\n` : null
    this.#problems = []
    try {
      if (text !== null || this.#mayExist) this.#write(text)
      this.#mayExist = text !== null
    } catch (error) {
      const when = `cannot write ${this.path} (${messageOf(error)}): at a boot until the daemon runs`
      this.#problems = unencryptedHostWarnings(secureSubnets, when)
    }
  }

  problems(): Problem[] {
    return this.#problems
  }

  #write(text: string | null): void {
    const { path } = this
    const pending = dataDisk.pendingContent(path)
    if (text === (pending === undefined ? readTextIfExists(path) : pending)) return
    if (text === null) return dataDisk.write({ ...removal(path), isOptional: true })
    const write = replacement(path, text, 0o600)
    // `makesFolder` would close /etc/ovl to other users, whose commands read the configuration there.
    write.steps.unshift(["mkdirSync", dirname(path), { recursive: true }])
    dataDisk.write({ ...write, isOptional: true })
  }
}

/** Returns the recorded interfaces, or none without a record. Errors: host_guard_refused, if the record is damaged. */
export function readBootGuardRecord(path: string): HostMember[] {
  const members = parseJson(recordSchema, readTextIfExists(path) ?? "[]")
  if (members) return members
  throw new OvlError("host_guard_refused", `cannot guard the host: ${path} is damaged`, {
    hint: "the daemon writes the file again when it starts",
  })
}
