/**
 * The program's entry point: takes the arguments and returns the exit status. This file has the program's only calls of
 * `process.exit`.
 */
import { losslessArguments } from "./cli/io/arguments.ts"
import { internalCommand, pluginCall } from "./cli/internal-commands.ts"

async function main(decoded: string[]): Promise<number> {
  const plugin = pluginCall(process.argv0, decoded, process.env)
  if (plugin) return plugin()
  const argv = losslessArguments(decoded)
  if (argv.some((word) => /ovl\d\./.test(word))) (await import("./cli/io/hide-tokens.ts")).hideTokens()
  const hidden = internalCommand(argv[0])
  if (hidden) return hidden(argv.slice(1))
  const { runProgram } = await import("./cli/program.ts")
  return runProgram(argv)
}

main(process.argv.slice(2)).then(
  (status) => process.exit(status),
  (error) => {
    process.stderr.write(`ovl: internal error: ${error instanceof Error ? (error.stack ?? error.message) : error}\n`)
    process.exit(1)
  },
)
