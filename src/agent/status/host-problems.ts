/** Warnings about a full disk and expiring certificates. */
import { X509Certificate } from "node:crypto"
import { freeSpaceOf } from "../../linux/free-space.ts"
import type { Clock } from "../../base/clock.ts"
import { tryOr } from "../../base/errors.ts"
import type { Problem } from "../../model/node.ts"

const DISK_FULL_BYTES = 4_194_304
/** A disk is nearly full when less than both of these is free. The store refuses keys only far below them. */
const DISK_LOW_BYTES = 2 ** 30
const DISK_LOW_SHARE = 0.2
const CERTIFICATE_WARNING_MS = 365 * 86_400_000

/** The returned function lists the present problems. No certificate of a node ends before that of the authority. */
export function hostProblems(dataDir: string, identity: { caPem: string }, clock: Pick<Clock, "now">): () => Problem[] {
  const ends = new Map<string, Date>()
  return () => {
    const end = ends.getOrInsertComputed(identity.caPem, (pem) => new Date(new X509Certificate(pem).validTo))
    return [...diskProblems(dataDir), ...certificateProblems(end, clock.now())]
  }
}

/** Reports nothing if the space is unknown: `status` must answer also without the directory. */
function diskProblems(dataDir: string): Problem[] {
  const space = tryOr(null, () => freeSpaceOf(dataDir))
  return space ? spaceProblems(dataDir, space.diskBytes, space.freeBytes) : []
}

export function spaceProblems(dataDir: string, diskBytes: number, freeBytes: number): Problem[] {
  const hint = "free some space; no restart is needed"
  // File systems without a limit, such as ramfs, report no blocks at all.
  if (diskBytes === 0) return []
  if (freeBytes < DISK_FULL_BYTES) {
    const message = `the disk of ${dataDir} is full: changes that need space are refused`
    return [{ code: "disk_full", message, hint, level: "warning" }]
  }
  if (freeBytes >= Math.min(DISK_LOW_BYTES, diskBytes * DISK_LOW_SHARE)) return []
  const mib = (bytes: number) => Math.floor(bytes / 2 ** 20)
  const message = `the disk of ${dataDir} is nearly full: ${mib(freeBytes)} of ${mib(diskBytes)} MiB are free`
  return [{ code: "disk_low", message, hint, level: "warning" }]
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
