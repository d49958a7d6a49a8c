/** Keeps the tokens among this process's arguments out of the process list. */
import { tryOr } from "../../base/errors.ts"
import { replaceTokens } from "../../base/secrets.ts"
import { rewriteCommandLine } from "../../linux/process/command-line.ts"

export function hideTokens(): void {
  // A command also works where /proc is missing or emulated.
  tryOr(undefined, () => rewriteCommandLine((line) => replaceTokens(line, (token) => "*".repeat(token.length))))
}
