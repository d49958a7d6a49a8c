import type * as z from "zod"
import type { FileErrorKind } from "./file-error.ts"
import type { Path } from "./yaml-source.ts"

/** What the parser needs to know of a kind of file: a lab file, or the file of `ovl apply`. */
export interface FileFormat<File> extends FileErrorKind {
  schema: z.ZodType<File>
  maxBytes: number
  /** The top-level keys that map names to entries, each with its maximum number of entries. */
  sections: Record<string, number>
  /** An example of how each key of the file or of a workload is written, for error messages. */
  examples?: Record<string, string>
  /** Maps an unknown key to the known key that has the same purpose. */
  synonyms?: Record<string, string>
  /** Returns the advice for an unknown key of the mapping at `parent` that needs more than another name. */
  adviceOnKey?(parent: Path, key: string, mapping: Record<string, unknown>): string | null
  /** Returns whether the value at this path is a command, or a part of one. */
  isScript?(path: Path): boolean
  /** Returns whether a shell reads the text at this path of the file, and so expands its variables. */
  isReadByShell?(path: Path, file: unknown): boolean
}
