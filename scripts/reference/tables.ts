/** The pages of error codes and of event types. */
import { CODE_SUBJECTS, type CodeRow } from "../../src/base/codes/codes.ts"
import { type ErrorKind, statusesOf } from "../../src/base/error-kind.ts"
import { EVENT_MEANINGS, EVENT_TYPES } from "../../src/base/event-types.ts"
import { block, code, page, prose, table } from "./markdown.ts"

const KINDS: readonly [ErrorKind, string][] = [
  ["failed", "the operation failed"],
  ["usage", "an unknown command or option, or an invalid value"],
  ["invalid", "a valid value that does not fit its context"],
  ["too_large", "a size limit is exceeded"],
  ["not_found", "the object does not exist"],
  ["conflict", "the object is in use, or the name is taken"],
  ["unauthorized", "a token is required"],
  ["forbidden", "not permitted"],
  ["unavailable", "no daemon, or no leader in the cluster"],
]

/** Returns the page as the repository has it, without the tables of the codes. */
export function errorsPage(): string {
  const kinds = KINDS.map(([kind, what]) => {
    const { exit, http } = statusesOf(kind)
    return [name(kind), what, String(exit), String(http)]
  })
  return page(
    "# Errors",
    "An error is printed as two lines on stderr, `ovl: <what failed>: <why>` and `hint: <what to do>`. With `--json`, and over HTTP, it is this document:",
    block("json", ['{"error":{"code":"subnet_overlap","message":"...","hint":"..."}}']),
    "Codes never change between versions; messages and hints may.",
    `## Kinds\n\n${table(["Kind", "Meaning", "Exit status", "HTTP"], kinds)}\n\nFurther exit statuses: 0 done, 7 degraded (\`status\`, \`doctor\`, \`lab verify\`); \`run\`, \`exec\` and \`lab exec\` exit with the status of the command that they run.`,
    "## Codes",
    "`ovl explain CODE` prints the meaning of a code, its usual causes and the remedy. `ovl explain` lists all codes. In the packages and in the site of `make docs`, this page also has a table of the codes for each subject.",
  )
}

/** Returns the page as the packages and the site have it. */
export function errorsPageWithCodes(): string {
  const subjects = CODE_SUBJECTS.map(({ title, codes }) => {
    const rows = Object.entries(codes).map(([each, row]) => [
      code(each),
      describeReporting(row),
      `${prose(row.means)} *${prose(row.causes)}* ${prose(row.remedy)}`,
    ])
    return `### ${title}\n\n${table(["Code", "Kind", "Meaning, *usual causes*, remedy"], rows)}`
  })
  return `${errorsPage()}\n${subjects.join("\n\n")}\n`
}

function describeReporting({ kinds, problem }: CodeRow): string {
  const words = kinds.map((kind) => `${name(kind)} (${statusesOf(kind).exit})`)
  if (problem) words.push(`${problem} of status`)
  return words.join(", ")
}

function name(kind: ErrorKind): string {
  return kind.replace("_", " ")
}

export function eventsPage(): string {
  return page(
    "# Events",
    "`ovl events` prints past events, `ovl events -f` new ones. Over HTTP, `/api/v1/events` sends them as server-sent events. Each has a time, the reporting node, a type, a message, and the names of the objects concerned.",
    table(
      ["Type", "Meaning"],
      EVENT_TYPES.map((type) => [code(type), prose(EVENT_MEANINGS[type])]),
    ),
  )
}
