/** Where the sample labs of this installation are. */
import { basename, dirname, join } from "node:path"
import { OvlError } from "../../base/errors.ts"
import type { Io } from "../io/io.ts"

/**
 * The directories of the sample labs, relative to the executable's directory: for the deb and the rpm, for the tarball,
 * and for npm's package or a checkout.
 */
const SAMPLE_DIRECTORIES = ["../share/ovl/labs", "labs", "../labs"]

/**
 * Adds the path of the installed sample lab of that name to a file_not_found error, because the manual names samples by
 * their path in a checkout. For a word that looks like a lab's name, it adds how a lab is named.
 */
export function withSampleHint(error: unknown, file: string, io: Io): unknown {
  if (!(error instanceof OvlError) || error.code !== "file_not_found") return error
  const name = `${basename(file, ".yaml")}.yaml`
  const directory = SAMPLE_DIRECTORIES.map((each) => join(dirname(process.execPath), each)).find((each) =>
    io.listDirectory(each).includes(name),
  )
  const isName = /^[\w-]+$/.test(file)
  if (isName && io.listDirectory(".").includes(name)) return error
  const advice = [
    ...(directory === undefined ? [] : [`to use the sample of that name, give its path: ${join(directory, name)}`]),
    ...(isName ? [`the argument is a file: \`ovl lab up --name ${file}\` starts the default lab under that name`] : []),
  ]
  return advice.length === 0 ? error : error.reworded({ hint: advice.join("; ") })
}
