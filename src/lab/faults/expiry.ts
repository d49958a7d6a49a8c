/** Faults with a duration. One takes the place of earlier faults of its link only until it ends. Pure. */
import { type Fault, isSameKindAndEnds, replacedBy, withFault } from "./fault.ts"

/** As `withFault`, for a fault that a command sets. */
export function withCommandFault(faults: readonly Fault[], next: Fault): Fault[] {
  if (next.durationMs === undefined) return withFault(faults, next)
  const lasting = replacedBy(faults, next).flatMap((each) =>
    each.durationMs === undefined ? each : replacedBy(each.replaced ?? [], next),
  )
  return withFault(faults, { ...next, replaced: lasting.length > 0 ? lasting : undefined })
}

/** Gives the faults that have not begun their end. */
export function started(faults: readonly Fault[], nowMs: number): Fault[] {
  return faults.map((fault) =>
    fault.durationMs === undefined || fault.until !== undefined
      ? fault
      : { ...fault, until: new Date(nowMs + fault.durationMs).toISOString() },
  )
}

/** Undefined for a fault without an end. */
export function remainingMs({ until }: Fault, nowMs: number): number | undefined {
  return until === undefined ? undefined : Math.max(0, Date.parse(until) - nowMs)
}

export function hasExpired(fault: Fault, nowMs: number): boolean {
  return remainingMs(fault, nowMs) === 0
}

export function withoutExpired(faults: readonly Fault[], nowMs: number): Fault[] {
  if (!faults.some((fault) => hasExpired(fault, nowMs))) return [...faults]
  return faults.flatMap((fault) => (hasExpired(fault, nowMs) ? (fault.replaced ?? []) : fault))
}

/** The faults of the file. Those with a duration keep their end while they last; without `restart`, ended ones stay ended. */
export function fileFaultsNow(ofFile: readonly Fault[], current: readonly Fault[], { restart = false } = {}): Fault[] {
  return ofFile.flatMap((fault) => {
    if (fault.durationMs === undefined) return fault
    const running = current.find(({ until: _, ...each }) => Bun.deepEquals(each, fault))
    return running ?? (restart ? fault : [])
  })
}

/** `lab up` restores the faults of the file, and keeps those of `link set` and `partition`, and those that end by themselves. */
export function faultsAfterUp(ofFile: readonly Fault[], current: readonly Fault[], { restart = true } = {}): Fault[] {
  return current
    .flatMap(withReplaced)
    .filter(({ source, kind, durationMs }) => source === "command" && (kind !== "down" || durationMs !== undefined))
    .reduce(withCommandFault, fileFaultsNow(ofFile, current, { restart }))
}

/** The faults of commands that `after` lacks, also those that would have come back. */
export function endedFaults(before: readonly Fault[], after: readonly Fault[]): Fault[] {
  const ofCommands = (faults: readonly Fault[]) =>
    faults.flatMap(withReplaced).filter(({ source }) => source === "command")
  const isKept = (fault: Fault) =>
    ofCommands(after).some((each) => isSameKindAndEnds(each, fault) && each.until === fault.until)
  return ofCommands(before).filter((fault) => !isKept(fault))
}

function withReplaced(fault: Fault): Fault[] {
  return [...(fault.replaced ?? []), fault]
}
