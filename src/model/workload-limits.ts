/** Limits of a workload's control group, in Docker's spelling. Without zod, because the command line checks them too. */
import { OvlError } from "../base/errors.ts"

/** Null or left out: unlimited. */
export interface WorkloadLimits {
  memoryBytes?: number | null
  /** In processors: 0.5 is half the time of one. */
  cpus?: number | null
  pids?: number | null
}

/** As with Docker: a process needs some memory to start at all. */
export const MEMORY_MIN_BYTES = 6 * 1024 * 1024
export const CPUS_MIN = 0.01
export const CPUS_MAX = 4_096
/** PID_MAX_LIMIT of include/linux/threads.h. */
export const PIDS_MAX = 4_194_304

const UNITS = ["", "k", "m", "g", "t", "p"]
const SIZE_PATTERN = /^(\d{1,15}(?:\.\d{1,9})?)(?:([kmgtp])i?)?b?$/i

/** `512m`, `1.5g`, `512Mi`, `6291456`: bytes, with units of 1,024. Errors: `limit_invalid` (usage). */
export function parseMemory(text: string): number {
  const match = SIZE_PATTERN.exec(text)
  const bytes = match ? Math.floor(Number(match[1]) * 1024 ** UNITS.indexOf(match[2]?.toLowerCase() ?? "")) : Number.NaN
  if (Number.isSafeInteger(bytes) && bytes >= MEMORY_MIN_BYTES) return bytes
  throw limitInvalid(`memory ${text}`, match ? "not between 6m and 8191t" : "not a size", "for example: 512m or 2g")
}

/** Errors: `limit_invalid` (usage). */
export function parseCpus(text: string): number {
  const cpus = /^(\d{1,4}(\.\d{0,9})?|\.\d{1,9})$/.test(text) ? Number(text) : Number.NaN
  if (cpus >= CPUS_MIN && cpus <= CPUS_MAX) return cpus
  throw limitInvalid(`cpus ${text}`, `not a number from ${CPUS_MIN} to ${CPUS_MAX}`, "for example: 0.5 or 2")
}

function limitInvalid(what: string, why: string, hint: string): OvlError {
  return new OvlError("limit_invalid", `${what}: ${why}`, { kind: "usage", hint })
}

/** `512m`: the shortest form that `parseMemory` accepts, rounded. */
export function formatMemory(bytes: number): string {
  let unit = 0
  while (unit < UNITS.length - 1 && bytes >= 1024 ** (unit + 1)) unit++
  return `${Number((bytes / 1024 ** unit).toFixed(1))}${UNITS[unit]}`
}
