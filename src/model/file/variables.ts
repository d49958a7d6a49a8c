/** Finds variables in the values of files. Compose and containerlab expand them, and ovl does not. */

const BRACED = /\$\{[A-Za-z_]\w*(?=[}:?+-])/
/** Matches `$NAME` between separators. Elsewhere a `$` is more often part of a password, or of a script for awk. */
const BARE = /(?<=^|[/:=@._-])\$[A-Z_][A-Z\d_]+(?=$|[/:@.-])/

export const VARIABLE_HINT = "write the value itself, or expand the file first: envsubst '$NAME' < FILE"

/** Says that the first variable of a value stays as it is written. Returns null if the value has no variable. */
export function unexpandedVariable(value: string): string | null {
  const braced = BRACED.exec(value)?.[0]
  const variable = braced ? `${braced}}` : BARE.exec(value)?.[0]
  return variable ? `the variable ${variable} is not expanded` : null
}

/** Returns the message for an invalid value that has a variable, or null if the value has none. */
export function variableMistake(value: string): string | null {
  const why = unexpandedVariable(value)
  return why && `${why}: ${VARIABLE_HINT}`
}
