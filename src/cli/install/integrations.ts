/** `ovl install cni|podman` and its reversal: the link by which a runtime finds ovl, and a file for each network. */
import { lstatSync, mkdirSync, readlinkSync, rmSync } from "node:fs"
import { setStandardUmask } from "../../linux/files/umask.ts"
import { dirname, join } from "node:path"
import { writeLinkAtomic } from "../../linux/files/atomic-files.ts"
import { OvlError } from "../../base/errors.ts"
import { shellWord } from "../../base/shell-word.ts"
import { INTEGRATIONS } from "../../plugins/containers/integrations.ts"
import {
  type ChangedFile,
  type DescribedNetwork,
  isInstalled,
  type NetworkFiles,
  removeNetworkFiles,
  syncNetworkFiles,
} from "../../plugins/containers/network-files.ts"
import { writing } from "./installed-files.ts"

export interface IntegrationOptions {
  root: string
  dryRun: boolean
  socket: string
  /** The contents that the user has chosen for some of the runtime's files, by file name. */
  given: ReadonlyMap<string, string>
}

export function integrationFor(runtime: "cni" | "podman"): NetworkFiles {
  return INTEGRATIONS.find((each) => each.runtime === runtime)!
}

/**
 * Installs a runtime's link and network files. `networks` is null if no daemon runs; the daemon then writes the files
 * later. Errors: link_taken, file_unwritable.
 */
export function installIntegration(
  files: NetworkFiles,
  program: string,
  networks: readonly DescribedNetwork[] | null,
  { root, dryRun, socket, given }: IntegrationOptions,
): ChangedFile[] {
  setStandardUmask()
  if (networks === null && given.size === 0) return linkTo(files, program, { root, dryRun })
  const directory = join(root, files.directory)
  // The changes are listed before the link exists, because from then on the daemon may write a file first.
  const planned = writing(directory, () => syncNetworkFiles(files, networks, { root, dryRun: true, socket, given }))
  const linked = linkTo(files, program, { root, dryRun })
  if (!dryRun)
    writing(directory, () => {
      mkdirSync(directory, { recursive: true })
      syncNetworkFiles(files, networks, { root, socket, given })
    })
  return [...linked, ...planned]
}

/** Points the links of the installed integrations to `program`. Errors: file_unwritable. */
export function relinkIntegrations(
  program: string,
  options: Pick<IntegrationOptions, "root" | "dryRun">,
): ChangedFile[] {
  return INTEGRATIONS.filter((files) => isLinked(files, options.root)).flatMap((files) =>
    linkTo(files, program, options),
  )
}

function isLinked({ link }: NetworkFiles, root: string): boolean {
  return lstatSync(join(root, link), { throwIfNoEntry: false })?.isSymbolicLink() ?? false
}

function linkTo(
  { link }: NetworkFiles,
  program: string,
  { root, dryRun }: Pick<IntegrationOptions, "root" | "dryRun">,
): ChangedFile[] {
  const place = join(root, link)
  const present = lstatSync(place, { throwIfNoEntry: false })
  if (present && !present.isSymbolicLink())
    throw new OvlError("link_taken", `cannot install ${link}: the file exists and is not a link of ovl`, {
      hint: `move it aside with \`mv -n ${shellWord(place)} ${shellWord(`${place}.old`)}\`, then try again`,
    })
  if (present && readlinkSync(place) === program) return []
  if (!dryRun)
    writing(place, () => {
      mkdirSync(dirname(place), { recursive: true })
      writeLinkAtomic(place, program)
    })
  return [{ path: link, action: present ? "replaced" : "added", why: null }]
}

/**
 * Removes a runtime's link and network files. Idempotent. Containers keep running; their endpoints are freed when they
 * end.
 */
export function uninstallIntegration(
  files: NetworkFiles,
  { root, dryRun }: Pick<IntegrationOptions, "root" | "dryRun">,
): ChangedFile[] {
  const place = join(root, files.link)
  const isLink = isLinked(files, root)
  // Remove the link first: while it exists, the daemon writes the network files again.
  if (isLink && !dryRun) writing(place, () => rmSync(place, { force: true }))
  const removed: ChangedFile[] = isLink ? [{ path: files.link, action: "removed", why: null }] : []
  return [...removed, ...removeNetworkFiles(files, { root, dryRun })]
}

export function uninstallAllIntegrations(options: Pick<IntegrationOptions, "root" | "dryRun">): ChangedFile[] {
  return INTEGRATIONS.filter((files) => isInstalled(files, options.root)).flatMap((files) =>
    uninstallIntegration(files, options),
  )
}
