/** Warnings about a full disk, other exhausted resources, and expiring certificates. */
import { X509Certificate } from "node:crypto"
import type { Clock } from "../../base/clock.ts"
import type { Diagnostics } from "../../kernel/kernel.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

const DISK_FULL_BYTES = 4_194_304
/**
 * A disk is nearly full when its free space is below both this size and this share of the disk. The store refuses keys
 * only far below these limits.
 */
const DISK_LOW_BYTES = 2 ** 30
const DISK_LOW_SHARE = 0.2
const CERTIFICATE_WARNING_MS = 365 * 86_400_000

/**
 * Returns a function that lists the certificates' problems. The function checks the current certificates at each call, since a
 * rotation replaces them.
 */
export function hostProblems(identity: { caPem: string; certPem: string }, clock: Pick<Clock, "now">): () => Problem[] {
  const parsed = new Map<string, X509Certificate>()
  return () => {
    const both = [identity.caPem, identity.certPem].map((pem) =>
      parsed.getOrInsertComputed(pem, () => new X509Certificate(pem)),
    )
    const start = new Date(Math.max(...both.map(({ validFromDate }) => validFromDate.getTime())))
    const end = new Date(Math.min(...both.map(({ validToDate }) => validToDate.getTime())))
    return [...startProblems(start, clock.now()), ...certificateProblems(end, clock.now())]
  }
}

export function shortageProblems(host: Pick<Diagnostics, "shortages">): Problem[] {
  return host.shortages().map(({ code, text, hint }) => newProblem(code, { message: text, hint, cause: { id: code } }))
}

export function spaceProblems(dataDir: string, diskBytes: number, freeBytes: number): Problem[] {
  const hint = "free some space; no restart is needed"
  // File systems without a limit, such as ramfs, report no blocks at all.
  if (diskBytes === 0) return []
  if (freeBytes < DISK_FULL_BYTES) {
    const message = `the disk of ${dataDir} is full: changes that need space are refused`
    return [newProblem("disk_full", { message, hint })]
  }
  if (freeBytes >= Math.min(DISK_LOW_BYTES, diskBytes * DISK_LOW_SHARE)) return []
  const mib = (bytes: number) => Math.floor(bytes / 2 ** 20)
  const message = `the disk of ${dataDir} is nearly full: ${mib(freeBytes)} of ${mib(diskBytes)} MiB are free`
  return [newProblem("disk_low", { message, hint })]
}

function certificateProblems(end: Date, now: number): Problem[] {
  if (end.getTime() - now > CERTIFICATE_WARNING_MS) return []
  const when = `${end.getTime() < now ? "expired" : "expire"} on ${end.toISOString().slice(0, 10)}`
  return [
    newProblem("certificate_expiring", {
      message: `the cluster's certificates ${when}; after that day, nodes cannot connect to servers`,
      hint: "check this host's clock; if it is right: `ovl authority rotate`",
    }),
  ]
}

/**
 * Warns of a certificate that is not valid yet. Only versions before 0.5 signed certificates whose validity begins at
 * the time of signing.
 */
function startProblems(start: Date, now: number): Problem[] {
  if (start.getTime() <= now) return []
  const times = `begins at ${start.toISOString()}, but this host's clock shows ${new Date(now).toISOString()}`
  return [
    newProblem("certificate_not_valid", {
      message: `this node's certificate or its authority ${times}; until then, nodes cannot connect to servers`,
      hint: "correct this host's clock; if it is right, a wrong one has signed: run `ovl authority rotate` on the leader, leave out the nodes that it names, and join them again",
    }),
  ]
}
