/** Variables of the caller's environment that the command of a workload inherits. */
export const INHERITED_VARIABLES = ["PATH", "HOME", "TERM", "LANG", "LC_ALL", "USER", "SHELL"] as const

export function inheritedVariables(env: Readonly<Record<string, string | undefined>>): Record<string, string> {
  return Object.fromEntries(INHERITED_VARIABLES.flatMap((name) => (env[name] === undefined ? [] : [[name, env[name]]])))
}
