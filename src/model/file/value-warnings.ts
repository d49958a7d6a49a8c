/** Warns of valid values that probably do not mean what their author expects. */
import type { MistakeReport } from "./file-error.ts"
import type { FileFormat } from "./file-format.ts"
import { isObject } from "./schema-lookup.ts"
import { unexpandedVariable, VARIABLE_HINT } from "./variables.ts"
import { type Path, pathText, type YamlSource } from "./yaml-source.ts"

/** Warns of each text that has a variable which no shell will expand. */
export function warnOfVariables(format: FileFormat<unknown>, file: unknown, report: MistakeReport): void {
  const visit = (value: unknown, path: Path) => {
    if (Array.isArray(value)) for (const [at, each] of value.entries()) visit(each, [...path, at])
    else if (isObject(value)) for (const [key, each] of Object.entries(value)) visit(each, [...path, key])
    const why = typeof value === "string" && unexpandedVariable(value)
    if (why && !format.isReadByShell?.(path, file))
      report.warn(path, { code: "file_variable", message: `${pathText(path)}: ${why}`, hint: VARIABLE_HINT })
  }
  visit(file, [])
}

/** Warns of a comment that has become an entry of a list, and of an argument that a comma has split. */
export function warnOfSuspects(format: FileFormat<unknown>, source: YamlSource, report: MistakeReport): void {
  for (const { path, kind } of source.suspects) {
    const warn = (why: string, hint: string) =>
      report.warn(path, { code: "file_list_entry", message: `${pathText(path)}: ${why}`, hint })
    if (kind === "comment") warn("this comment is read as a value", "the file is YAML, where a comment begins with #")
    else if (format.isScript?.(path))
      warn("the comma ends this argument", "put an argument with commas in quotes, or write a space after the comma")
  }
}
