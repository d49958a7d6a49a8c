/**
 * Keeps the host's original settings, for `ovl down` to restore: sysctl values, and which tables and mounts did not
 * exist. The file is below the run directory and is written before each change, so a crash in between loses nothing.
 */
import { existsSync, lstatSync, readFileSync, rmSync } from "node:fs"
import * as z from "zod"
import { OvlError } from "../base/errors.ts"
import { isErrno } from "../linux/errno.ts"
import { writeFileAtomic } from "../linux/files/atomic-files.ts"

const factsSchema = z.object({
  /**
   * The value that each sysctl had before ovl changed it. Every version writes this field, so a file without it is
   * damaged.
   */
  sysctls: z.record(z.string(), z.string()),
  /** Devices that had an IPv6 address when ovl switched IPv6 forwarding on. */
  ipv6Devices: z.array(z.string()).default([]),
  /** iptables tables that did not exist before ovl, as `4/filter`. */
  tables: z.array(z.string()).default([]),
  /** Standard chains that did not exist before ovl, as `4/filter/INPUT`. */
  chains: z.array(z.string()).default([]),
  /** True if ovl has written ip6tables rules. */
  ipv6Rules: z.boolean().default(false),
  /** The families whose rules ovl has written with iptables-legacy. */
  legacyFamilies: z.array(z.int()).default([]),
  /**
   * For each iptables chain and jump that ovl wrote, a hash of its text and of what the kernel had afterwards. A
   * restarted daemon therefore need not write the rules again.
   */
  rules: z.record(z.string(), z.string()).default({}),
  /** The namespaces of workloads in which ovl may have written the routes of networks. */
  routedNamespaces: z.array(z.string()).default([]),
  /** True if ovl has made /run/netns a mount point. */
  netnsDirectory: z.boolean().default(false),
})
export type HostState = z.infer<typeof factsSchema>

export class SavedHostState {
  private facts: HostState | undefined

  /** The directory of `file` is created when the file is first written. */
  constructor(private readonly file: string) {}

  /**
   * Returns the saved state, which is empty if the file is missing. Errors: `state_unreadable` if the file is invalid.
   */
  read(): Readonly<HostState> {
    this.facts ??= this.load()
    return this.facts
  }

  private load(): HostState {
    try {
      return factsSchema.parse(JSON.parse(readFileSync(this.file, "utf8")))
    } catch (error) {
      const isMissing =
        isErrno(error, "ENOTDIR") || (isErrno(error, "ENOENT") && !lstatSync(this.file, { throwIfNoEntry: false }))
      if (isMissing) return factsSchema.parse({ sysctls: {} })
      throw new OvlError("state_unreadable", `${this.file}: ${error instanceof Error ? error.message : error}`, {
        hint: "it records the host's original settings; restore it, or remove it and set them by hand",
        cause: error,
      })
    }
  }

  /** Writes the file again if it was deleted after it had been read. Returns its path if so. */
  restore(): string[] {
    if (this.facts === undefined || existsSync(this.file)) return []
    this.update(() => {})
    return existsSync(this.file) ? [this.file] : []
  }

  /** Edits the saved settings of the host and writes their file. If no setting is left, the file is removed. */
  update(edit: (facts: HostState) => void): void {
    const facts = structuredClone(this.read()) as HostState
    edit(facts)
    const { sysctls, tables, chains, rules, ipv6Rules, legacyFamilies, routedNamespaces, netnsDirectory } = facts
    const empty =
      [Object.keys(sysctls), Object.keys(rules), tables, chains, legacyFamilies, routedNamespaces].every(
        ({ length }) => length === 0,
      ) &&
      !ipv6Rules &&
      !netnsDirectory
    if (empty) rmSync(this.file, { force: true })
    else writeFileAtomic(this.file, `${JSON.stringify(facts)}\n`, 0o600, { durable: false, makesFolder: true })
    this.facts = facts
  }
}
