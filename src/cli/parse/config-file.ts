/** Loads the configuration file. Its content is parsed in `parse-config.ts`, which is imported only if there is a file. */
import { systemIo } from "../io/io.ts"
import { existsSync } from "node:fs"
import type { Warn } from "../../base/byte-text.ts"
import { OvlError } from "../../base/errors.ts"
import { DEFAULT_CONFIG, GLOBAL_OPTIONS } from "../global-options.ts"
import { configKeyOf, type GivenTexts, type Option } from "../option.ts"
import type { Command } from "../command.ts"

const CONFIG_FILE_MAX_BYTES = 1_048_576
/** The commands whose options are top-level keys. The keys of other commands are nested under the command's name. */
const NODE_COMMANDS = ["serve", "join"]

/** The values in the file, by dotted key. */
export type Configuration = ReadonlyMap<string, GivenTexts>

/**
 * Reads and parses the configuration file. Only the default file may be missing. `keys` must return at least the
 * configuration keys of the commands whose first word `isWanted` accepts. Errors: config_not_found, config_unreadable,
 * config_invalid, text_undecodable.
 */
export async function loadConfiguration(
  path: string,
  keys: (isWanted: (word: string) => boolean) => Promise<ReadonlyMap<string, Option>>,
  warn: Warn = () => {},
): Promise<Configuration> {
  const bytes = readFile(path, path !== DEFAULT_CONFIG)
  if (bytes === null || bytes.length === 0) return new Map()
  const { decodeTextFile } = await import("../../base/text-file.ts")
  let text = decodeTextFile(path, bytes)
  if (/^\s*[{/]/.test(text)) text = (await import("../../model/file/json-text.ts")).withoutJsonComments(text)
  // `ovl install` writes a file of comments, which needs no parser.
  if (/^([ \t]*(#.*)?\n)*([ \t]*(#.*)?)?$/.test(text)) return new Map()
  const { parseConfiguration } = await import("./parse-config.ts")
  // A key with a plain value is an option of the node, even if commands begin with the same word, as with `name`.
  const named = new Set([...NODE_COMMANDS, ...(text.match(/^[\w-]+(?=\.|: *(?:$|[#{]))/gm) ?? [])])
  let configuration: Configuration
  try {
    configuration = parseConfiguration(path, text, await keys((word) => named.has(word)))
  } catch {
    // Parse again with the keys of all commands. The hint of an error needs them, and so does a key that does not begin
    // its line.
    configuration = parseConfiguration(path, text, await keys(() => true))
  }
  const { variableMistake } = await import("../../model/file/variables.ts")
  for (const { given, texts } of configuration.values())
    for (const why of texts.map(variableMistake)) if (why) warn(`${given}: ${why}`)
  return configuration
}

function readFile(path: string, isRequired: boolean): Uint8Array | null {
  // Most hosts have no file, and an exception takes longer than this check.
  if (!isRequired && !existsSync(path)) return null
  let bytes: Uint8Array
  try {
    // The limit is needed because the path could name an endless device.
    bytes = systemIo.readFile(path, CONFIG_FILE_MAX_BYTES + 1)
  } catch (error) {
    const code = (error as NodeJS.ErrnoException).code ?? "unknown"
    if ((code === "ENOENT" || code === "ENOTDIR") && !isRequired) return null
    if (code === "ENOENT")
      throw new OvlError("config_not_found", `cannot read ${path}: there is no such file`, {
        hint: "name the configuration file with --config",
      })
    throw new OvlError("config_unreadable", `cannot read ${path}: ${code}`, {
      kind: code === "EACCES" ? "forbidden" : "failed",
      hint: "check the file, or name another one with --config",
    })
  }
  if (bytes.length <= CONFIG_FILE_MAX_BYTES) return bytes
  throw new OvlError("config_invalid", `cannot use ${path}: it is longer than ${CONFIG_FILE_MAX_BYTES} bytes`, {
    hint: "name another file with --config",
  })
}

// The keys of the configuration file, derived from the options of all commands.

/** Each dotted key that the file may hold, with its option. */
export function configKeys(commands: readonly Command[]): Map<string, Option> {
  const keys = new Map<string, Option>()
  const add = (command: Command | null, name: string, option: Option) => {
    const key = configKeyOf(command, name, option)
    if (key !== null) keys.set(key, option)
  }
  for (const [name, option] of Object.entries(GLOBAL_OPTIONS)) add(null, name, option)
  for (const command of commands)
    for (const [name, option] of Object.entries(command.options)) add(command, name, option)
  return keys
}
