/** Passes an environment through /bin/sh, which drops names such as `node.name` (dash) and resets its own variables. */

const SHELL_NAME = /^[A-Za-z_]\w*$/
const SET_BY_SHELL = new Set(["IFS", "LINENO", "OLDPWD", "OPTIND", "PPID", "PS1", "PS2", "PS4", "PWD", "SHLVL", "_"])

/**
 * The command and environment to give to the shell. Affected pairs are the values of other variables, from which env(1)
 * restores them; as arguments, every user could read them.
 */
export function protectFromShell(
  command: string[],
  env: Record<string, string>,
): { command: string[]; env: Record<string, string> } {
  const passed: Record<string, string> = {}
  const carriers: string[] = []
  for (const [name, value] of Object.entries(env)) {
    if (SHELL_NAME.test(name) && !SET_BY_SHELL.has(name)) passed[name] = value
    else {
      const carrier = `OVL_PAIR_${carriers.length}`
      passed[carrier] = `${name}=${value}`
      carriers.push(carrier)
    }
  }
  if (carriers.length === 0) return { command, env }
  const words = [...carriers.map((name) => `-u ${name}`), "--", ...carriers.map((name) => `\${${name}}`)]
  // env would take a program with `=` in its path for one more pair.
  const launcher = command[0]?.includes("=") ? ["/usr/bin/nice", "-n0", "--"] : []
  return { command: ["/usr/bin/env", "-S", words.join(" "), ...launcher, ...command], env: passed }
}
