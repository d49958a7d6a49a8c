import { readFileSync } from "node:fs"
import { join } from "node:path"

/**
 * The command that begins with `start` in a code block or in inline code of `page`, a path in the repository, without its
 * prompt and comment. Throws if the page has no such command.
 */
export function pageCommand(page: string, start: string): string {
  const text = readFileSync(join(import.meta.dir, "../..", page), "utf8")
  const lines = [...text.matchAll(/^```sh\n(.*?)^```/gms)].flatMap(([, block]) => block!.split("\n"))
  const prompted = [...text.matchAll(/^[\w-]*\$ (.*)$/gm)].map(([, command]) => command!)
  const inline = [...text.matchAll(/`([^`\n]+)`/g)].map(([, code]) => code!)
  const command = [...lines, ...prompted, ...inline].find((each) => each.startsWith(start))
  if (command === undefined) throw new Error(`${page} has no command "${start}"`)
  return command.replace(/\s+#.*/, "")
}
