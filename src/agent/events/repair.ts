/** A repair of the kernel, as the data plane reports it. */

export interface Finding {
  object: string
  expected: string
  found: string
}

/** Objects that differed and were repaired, or could not be. */
export interface Repair {
  findings: Finding[]
  /** The repair as `ip` command lines. */
  plan: string
}
