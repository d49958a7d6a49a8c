import { readFileSync } from "node:fs"
import { tryOr } from "../base/errors.ts"

/** The id of a group in /etc/group (group(5)); null if the group or the file is missing. */
export function groupId(name: string): number | null {
  const line = tryOr("", () => readFileSync("/etc/group", "utf8"))
    .split("\n")
    .find((one) => one.startsWith(`${name}:`))
  const number = Number(line?.split(":")[2])
  return Number.isInteger(number) ? number : null
}
