/** The text of the file of `ovl apply` and `ovl export`. */
import { isMap, visit } from "yaml"
import { checkSize } from "./apply.ts"
import type { FileWarning } from "./file-error.ts"
import type { FileFormat } from "./file-format.ts"
import { parseFile } from "./parse.ts"
import { resolveNetworks } from "./resolve-networks.ts"
import { type ClusterFile, clusterFileSchema } from "./schema.ts"
import { yamlDocument, yamlText } from "./yaml-text.ts"

export const CLUSTER_FILE_MAX_BYTES = 2_097_152

const FORMAT: FileFormat<ClusterFile> = {
  schema: clusterFileSchema,
  maxBytes: CLUSTER_FILE_MAX_BYTES,
  sections: { networks: Number.POSITIVE_INFINITY },
  code: "file_invalid",
  hint: "nothing was changed; correct the file, and check it with `ovl apply FILE --dry-run`",
}

/**
 * Parses and validates a file of `ovl apply`. `path` is the file name for error messages. Errors: FileError (usage),
 * apply_too_large.
 */
export function readClusterFile(path: string, text: string, warn?: (warnings: FileWarning[]) => void): ClusterFile {
  return parseFile(FORMAT, path, text, (file, report) => {
    checkSize(file)
    // Take the labels from the resolved networks, which keep the source text: YAML reads `version: 1.10` as the number
    // 1.1.
    for (const { name, labels } of resolveNetworks(file, report, []).networks)
      if (labels) file.networks![name]!.labels = labels
    if (report.mistakes.length === 0) warn?.(report.warningsIn(path))
    return file
  })
}

/** Formats a file of `ovl export` as YAML, with one line for each rule and route, and for each list of values. */
export function fileText(file: ClusterFile): string {
  const document = yamlDocument(file)
  visit(document, {
    Seq(_, list) {
      for (const each of list.items.some(isMap) ? list.items.filter(isMap) : [list]) each.flow = true
    },
  })
  return yamlText(document)
}
