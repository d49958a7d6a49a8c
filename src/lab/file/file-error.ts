/**
 * The error for an invalid lab file. It lists several mistakes in the order of the file, each with line, column, the line
 * itself and a caret below the position.
 */
import { OvlError } from "../../base/errors.ts"
import { excerpt, type TextPlace, withoutControls } from "../../base/excerpt.ts"

/** Maximum number of mistakes listed in one error. */
export const REPORTED_MISTAKES_MAX = 10

/** One validation error and its position. The field names are part of the `--json` output. */
export interface LabFileMistake extends TextPlace {
  /** Path of the value, such as `nodes.swarm-01.address`; "" for the whole file. */
  what: string
  why: string
}

export interface LabFileErrorBody {
  error: {
    code: string
    message: string
    hint: string
    mistakes: { file: string; line: number; column: number; what: string; why: string }[]
  }
}

/** Exit status 2. The JSON form has the mistakes as a list. */
export class LabFileError extends OvlError {
  readonly file: string
  readonly mistakes: readonly LabFileMistake[]

  constructor(file: string, text: string, mistakes: readonly LabFileMistake[]) {
    const sorted = [...mistakes].sort((a, b) => a.line - b.line || a.column - b.column)
    const reported = sorted.slice(0, REPORTED_MISTAKES_MAX).map((mistake) => {
      return { ...mistake, what: withoutControls(mistake.what), why: withoutControls(mistake.why) }
    })
    const parts = reported.map((mistake) => `${summary(file, mistake)}${excerpt(text, mistake)}`)
    const more = sorted.length - reported.length
    if (more > 0) parts.push(`and ${more} more`)
    super("lab_file_invalid", parts.join("\n"), {
      kind: "usage",
      hint: "correct the file; `ovl lab validate FILE` checks it without creating anything",
    })
    this.file = file
    this.mistakes = reported
  }

  override toJSON(): LabFileErrorBody {
    const { code, hint, file } = this
    const mistakes = this.mistakes.map(({ line, column, what, why }) => ({ file, line, column, what, why }))
    const first = mistakes[0]
    const message = first ? summary(file, this.mistakes[0]!) : this.message
    return { error: { code, message, hint, mistakes } }
  }
}

function summary(file: string, { line, column, what, why }: LabFileMistake): string {
  return `${file}:${line}:${column}: ${what === "" ? "" : `${what}: `}${why}`
}
