/**
 * Reads the files of `run --env-file`. A line that `docker run` accepts has the same meaning here. Messages never quote
 * a value, because values are often secrets.
 */
import type { Warn } from "../base/byte-text.ts"
import { decodeTextFile } from "../base/text-file.ts"
import { unexpandedVariable } from "../model/file/variables.ts"
import type { Io } from "./io/io.ts"
import { readInput, sourceName } from "./io/read-input.ts"
import { usageError } from "./usage-error.ts"

const ENV_FILE_MAX_BYTES = 524_288
/** Matches a line of Docker's format, `KEY=VALUE`. */
const PLAIN_LINE = /^([^\s=]+)=(.*)$/s
/** Matches `export KEY=VALUE` and `KEY = VALUE`, which Docker refuses. */
const LOOSE_LINE = /^(?:export\s+)?([^\s=]+)\s*=(.*)$/s
const KEY_ALONE = /^(?:export\s+)?([^\s=]+)\s*$/
/** Matches a value in quotes, and a comment after it. */
const QUOTED_VALUE = /^(["'])(.*?)\1(?:\s+#.*)?$/s

/** Returns the file's variables as `KEY=VALUE`. Errors: env_file_invalid, text_undecodable, and those of `readInput`. */
export function readEnvFile(io: Io, path: string, warn: Warn): string[] {
  const bytes = readInput(io, path, ENV_FILE_MAX_BYTES, "the environment file")
  return parseEnvFile(sourceName(path), bytes, io.env, warn)
}

export function parseEnvFile(name: string, bytes: Uint8Array, callerEnv: Io["env"], warn: Warn): string[] {
  const lines = decodeTextFile(name, bytes).split("\n")
  return lines.flatMap(
    (line, index) => variableOf(line.trimStart(), `${name}: line ${index + 1}`, callerEnv, warn) ?? [],
  )
}

/** Returns null for a line that sets no variable. */
function variableOf(line: string, place: string, callerEnv: Io["env"], warn: Warn): string | null {
  if (line === "" || line.startsWith("#")) return null
  const plain = PLAIN_LINE.exec(line)
  const variable = unexpandedVariable(line)
  if (variable) warn(`${place}: ${variable}, as with docker run`)
  if (plain) {
    if (/^["']/.test(plain[2]!)) warn(`${place}: the quotes are part of the value of ${plain[1]}, as with docker run`)
    return line
  }
  const loose = LOOSE_LINE.exec(line)
  if (loose) return `${loose[1]}=${loose[2]!.trim().replace(QUOTED_VALUE, "$2")}`
  const key = KEY_ALONE.exec(line)?.[1]
  if (key !== undefined) return typeof callerEnv[key] === "string" ? `${key}=${callerEnv[key]}` : null
  const why = line.startsWith("=") ? "the variable has no name" : "the variable's name contains white space"
  const hint = "write one KEY=VALUE on each line; pass a value of several lines with -e"
  throw usageError("env_file_invalid", `${place}: ${why}`, hint)
}
