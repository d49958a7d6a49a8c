/** A violated invariant, by its name in docs/development/simulation.md. */
export class Violation extends Error {
  readonly invariant: string

  constructor(invariant: string, text: string) {
    super(`${invariant}: ${text}`)
    this.name = "Violation"
    this.invariant = invariant
  }
}

export function violated(invariant: string, text: string): never {
  throw new Violation(invariant, text)
}

/** The name under which an error is listed: the invariant, `assert`, or the error's own name. */
export function invariantOf(error: unknown): string {
  if (error instanceof Violation) return error.invariant
  const name = error instanceof Error ? error.name : typeof error
  return name === "AssertionError" ? "assert" : name
}
