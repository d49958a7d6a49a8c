/** The commands that `--tenant` applies to, and texts that suggest them. */

/** The first words of the commands that name networks, workloads or services. */
const WORDS =
  "network|endpoint|service|rule|route|name|apply|export|history|undo|flows|reservation|run|exec|ps|logs|stop|start|restart|kill|pause|unpause|rm|attach|detach|ping|trace|capture|events|wait|graph"

export function takesTenant(path: readonly string[]): boolean {
  return WORDS.split("|").includes(path[0]!)
}

/**
 * Adds `--tenant` to the ovl commands that the text suggests. Without that option, such a command would act on another
 * tenant's object of the same name.
 *
 * The text is edited, because a hint arrives as text, also from other nodes, and only its reader knows whether the
 * tenant must be named. No decision depends on the text.
 */
export function withTenant(text: string, tenant: string): string {
  const command = new RegExp(String.raw`\bovl (?=(${WORDS})(?![\w-])(?![^\`;\n]*--(all-)?tenant))`, "g")
  return text.replace(command, `ovl --tenant ${tenant} `)
}
