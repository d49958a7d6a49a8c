/** Reads a join token or an API token that is given as text, in a file, or on standard input. */
import { statSync } from "node:fs"
import { OvlError, tryOr } from "../../base/errors.ts"
import { decodeTextFile } from "../../base/text-file.ts"
import type { Io } from "../io/io.ts"
import { type Origin, PRECEDENCE } from "../option.ts"
import { usageError } from "../usage-error.ts"

/** The most bytes of a token that are read from a file or from standard input. */
const TOKEN_TEXT_MAX_BYTES = 4_096

export interface TokenSource {
  /** Reads the token. Standard input can be read only once. Errors: token_unreadable, token_missing. */
  read(io: Io): string
  /** The token if it can be read without waiting, else null: a node that resumes does not need it. */
  peek(io: Io): string | null
}

/**
 * Returns the source of the token, or null if no token was given. Errors: token_twice where --token and --token-file
 * come from the same source.
 */
export function tokenSource(
  origins: Readonly<Record<string, Origin>>,
  token: string | undefined,
  file: string | undefined,
  option: "token" | "api-token" = "token",
): TokenSource | null {
  const rank = (name: string) => PRECEDENCE.indexOf(origins[name])
  const both = token !== undefined && file !== undefined
  if (both && rank(option) === rank(`${option}-file`))
    throw usageError("token_twice", `--${option} and --${option}-file: only one can be used`, "leave one of them out")
  if (file !== undefined && !(both && rank(option) < rank(`${option}-file`)))
    return { read: (io) => tokenOf(readTokenFile(io, file), file), peek: (io) => peekFile(io, file) }
  if (token === undefined) return null
  if (token !== "-") return { read: () => token, peek: () => token }
  return {
    read: (io) => tokenOf(io.readStdin(TOKEN_TEXT_MAX_BYTES), "standard input"),
    peek: () => null,
  }
}

function peekFile(io: Io, file: string): string | null {
  // An unreadable file is no error here, because a token file is often deleted after the first join.
  return tryOr(null, () => (statSync(file).isFile() ? tokenOf(readTokenFile(io, file), file) : null))
}

function readTokenFile(io: Io, file: string): Uint8Array {
  try {
    return io.readFile(file, TOKEN_TEXT_MAX_BYTES)
  } catch (error) {
    const code = (error as NodeJS.ErrnoException).code ?? "unknown"
    const why = { ENOENT: "there is no such file", EACCES: "permission denied", EISDIR: "it is a directory" }[code]
    throw new OvlError("token_unreadable", `cannot read the token in ${file}: ${why ?? code}`, {
      kind: code === "ENOENT" ? "not_found" : "failed",
      hint: "check the path",
    })
  }
}

function tokenOf(bytes: Uint8Array, source: string): string {
  const token = decodeTextFile(source, bytes).trim()
  if (token !== "") return token
  throw usageError("token_missing", `${source} has no token in it`, "`ovl token create` on a server prints one")
}
