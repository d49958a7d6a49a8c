import { readFileSync } from "node:fs"
import { join } from "node:path"

/**
 * The command of a page in `docs` that begins with `start`, from a line of a code block or from inline code, without its
 * comment. Throws if the page has no such command.
 */
export function pageCommand(page: string, start: string): string {
  const text = readFileSync(join(import.meta.dir, "../../docs", page), "utf8")
  const lines = [...text.matchAll(/^```sh\n(.*?)^```/gms)].flatMap(([, block]) => block!.split("\n"))
  const inline = [...text.matchAll(/`([^`\n]+)`/g)].map(([, code]) => code!)
  const command = [...lines, ...inline].find((each) => each.startsWith(start))
  if (command === undefined) throw new Error(`docs/${page} has no command "${start}"`)
  return command.replace(/\s+#.*/, "")
}
