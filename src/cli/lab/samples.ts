/** Where the sample labs of this installation are. */
import { basename, dirname, join } from "node:path"
import { OvlError } from "../../base/errors.ts"
import type { Io } from "../io/io.ts"

/** Relative to the executable's directory: in the deb and the rpm, in the tarball, and in npm's package or a checkout. */
const SAMPLE_DIRECTORIES = ["../share/ovl/labs", "labs", "../labs"]

/** Gives file_not_found a hint to the sample of that name, as the manual names samples by their path in a checkout. */
export function withSampleHint(error: unknown, file: string, io: Io): unknown {
  if (!(error instanceof OvlError) || error.code !== "file_not_found") return error
  const name = `${basename(file, ".yaml")}.yaml`
  const directory = SAMPLE_DIRECTORIES.map((each) => join(dirname(process.execPath), each)).find((each) =>
    io.listDirectory(each).includes(name),
  )
  if (directory === undefined) return error
  return new OvlError(error.code, error.message, { hint: `the sample of that name is ${join(directory, name)}` })
}
