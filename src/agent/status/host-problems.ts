/** Warnings about a full disk and expiring certificates. */
import { X509Certificate } from "node:crypto"
import { statfsSync } from "node:fs"
import type { Clock } from "../../base/clock.ts"
import { tryOr } from "../../base/errors.ts"
import type { Problem } from "../../model/node.ts"

/** Above the free space from which a full store accepts writes again. */
const DISK_FULL_BYTES = 4_194_304
const CERTIFICATE_WARNING_MS = 365 * 86_400_000

/** The returned function lists the present problems. No certificate of a node ends before that of the authority. */
export function hostProblems(dataDir: string, identity: { caPem: string }, clock: Pick<Clock, "now">): () => Problem[] {
  const ends = new Map<string, Date>()
  return () => {
    const end = ends.getOrInsertComputed(identity.caPem, (pem) => new Date(new X509Certificate(pem).validTo))
    return [...diskProblems(dataDir), ...certificateProblems(end, clock.now())]
  }
}

function diskProblems(dataDir: string): Problem[] {
  if (!isFull(dataDir)) return []
  const message = `the disk of ${dataDir} is full: changes that need space are refused`
  return [{ code: "disk_full", message, hint: "free some space; no restart is needed", level: "warning" }]
}

/** False if unknown: `status` must answer also without the directory. */
function isFull(directory: string): boolean {
  const space = tryOr(null, () => statfsSync(directory))
  // File systems without a limit, such as ramfs, report no blocks at all.
  return space !== null && space.blocks > 0 && space.bavail * space.bsize < DISK_FULL_BYTES
}

function certificateProblems(end: Date, now: number): Problem[] {
  if (end.getTime() - now > CERTIFICATE_WARNING_MS) return []
  const when = `${end.getTime() < now ? "expired" : "expire"} on ${end.toISOString().slice(0, 10)}`
  return [
    {
      code: "certificate_expiring",
      message: `the cluster's certificates ${when}; after that day, nodes cannot connect to servers`,
      hint: "check this host's clock; if it is right: `ovl authority rotate`",
      level: "warning",
    },
  ]
}
