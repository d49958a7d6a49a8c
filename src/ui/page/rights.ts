/** What the caller's token allows. The daemon decides; the page only hides what it would refuse. */

/** The `requirement` of the API's route. */
export type Need = "read" | "write" | "readAll" | "full"

export interface Rights {
  /** The token is one of all tenants. */
  isAdministrator: boolean
  mayWrite: boolean
}

export function may({ isAdministrator, mayWrite }: Rights, need: Need): boolean {
  return { read: true, write: mayWrite, readAll: isAdministrator, full: isAdministrator && mayWrite }[need]
}
