import { readFileSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"
import { outerId } from "./user-namespace.ts"

/** The id of a group in /etc/group (group(5)); null if it is missing, or not mapped in this user namespace. */
export function groupId(name: string): number | null {
  const line = tryOr("", () => readFileSync("/etc/group", "utf8"))
    .split("\n")
    .find((one) => one.startsWith(`${name}:`))
  const number = Number(line?.split(":")[2])
  return Number.isInteger(number) && outerId("gid", number) !== null ? number : null
}
