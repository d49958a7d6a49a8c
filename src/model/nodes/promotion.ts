/** The conditions under which a client may become a server, as far as the node records show them. */
import { OvlError } from "../../base/errors.ts"
import { newProblem, type Problem } from "../problem.ts"

/** Takes the record or the view of a node. Errors: server_not_limited. */
export function checkNotLimited({ name, tenants }: { name: string; tenants?: readonly string[] | undefined }): void {
  if (!tenants) return
  throw new OvlError(
    "server_not_limited",
    `cannot make ${name} a server: it is limited, and a server holds all records`,
    {
      hint: `if its host may read and change everything, first run \`ovl node update ${name} --access admin\``,
    },
  )
}

/** Returns the warning for a node that is recorded as a server, and does not vote or serve yet. */
export function promotionUnfinished(name: string): Problem {
  return newProblem("promotion_unfinished", {
    message: `node ${name} is recorded as a server, but has not finished loading the store`,
    hint: `it continues by itself while its daemon runs and reaches a leader; see \`ovl raft ls\`, and \`ovl status\` on ${name}`,
    level: "warning",
  })
}
