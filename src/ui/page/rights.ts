/** What the caller's token allows. The daemon decides; the page only hides what it would refuse. */

/**
 * The `requirement` of the API's route. `writeLocal` is the part of `write` that a limited node does too: its workloads,
 * and keys.
 */
export type Need = "read" | "writeLocal" | "write" | "readAll" | "full"

export interface Rights {
  /** The token is one of all tenants. */
  isAdministrator: boolean
  mayWrite: boolean
  /** The page's own node is limited to tenants. */
  isLimited: boolean
}

export function may({ isAdministrator, mayWrite, isLimited }: Rights, need: Need): boolean {
  return {
    read: true,
    writeLocal: mayWrite,
    write: mayWrite && !isLimited,
    readAll: isAdministrator,
    full: isAdministrator && mayWrite,
  }[need]
}
