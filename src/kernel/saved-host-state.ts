/**
 * The host's original settings, for `down` to restore: sysctl values, and the tables and the mount that did not exist.
 * Kept in a file below the run directory, which is written before each change, so a crash in between loses nothing.
 */
import { lstatSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs"
import { dirname } from "node:path"
import * as z from "zod"
import { OvlError } from "../base/errors.ts"
import { isErrno } from "../linux/errno.ts"

const factsSchema = z.object({
  /** The value before ovl, by sysctl key. Every version writes it, so a file without it is damaged. */
  sysctls: z.record(z.string(), z.string()),
  /** Devices that had an IPv6 address when ovl switched IPv6 forwarding on. */
  ipv6Devices: z.array(z.string()).default([]),
  /** iptables tables that did not exist before ovl, as `4/filter`. */
  tables: z.array(z.string()).default([]),
  /** Standard chains that did not exist before ovl, as `4/filter/INPUT`. */
  chains: z.array(z.string()).default([]),
  /** ovl has written ip6tables rules. */
  ipv6Rules: z.boolean().default(false),
  /** The families whose rules ovl has written with iptables-legacy. */
  legacyFamilies: z.array(z.int()).default([]),
  /**
   * The iptables rules that ovl wrote, by family, table and place: a hash of the text, and of what the kernel then had. So
   * a restarted daemon need not write them again.
   */
  rules: z.record(z.string(), z.string()).default({}),
  /** The namespaces of workloads in which ovl may have written the routes of networks. */
  routedNamespaces: z.array(z.string()).default([]),
  /** ovl has made /run/netns a mount point. */
  netnsDirectory: z.boolean().default(false),
})
export type HostState = z.infer<typeof factsSchema>

export class SavedHostState {
  private facts: HostState | undefined

  /** The directory of `file` is created with it. */
  constructor(private readonly file: string) {}

  /** Errors: `state_unreadable` if the file exists and is invalid. */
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

  /** Edits the state and writes the file; an empty state removes the file. */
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
    else {
      mkdirSync(dirname(this.file), { recursive: true, mode: 0o700 })
      writeFileSync(`${this.file}.new`, `${JSON.stringify(facts)}\n`, { mode: 0o600 })
      renameSync(`${this.file}.new`, this.file)
    }
    this.facts = facts
  }
}
