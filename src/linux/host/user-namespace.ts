/** The ids that exist in this process's user namespace (user_namespaces(7)). */
import { readFileSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"

/** The map of the machine's own user namespace. A kernel without user namespaces has no file for it. */
const ALL_IDS = "0 0 4294967295"
const ID_MAX = 4_294_967_294

/** Returns the id that a user or group has outside this user namespace, or null if the id is not mapped. */
export function outerId(kind: "uid" | "gid", id: number): number | null {
  for (const line of tryOr(ALL_IDS, () => readFileSync(`/proc/self/${kind}_map`, "utf8")).split("\n")) {
    const [inner = 0, outer = 0, count = 0] = line.trim().split(/\s+/).map(Number)
    if (id >= inner && id < inner + count) return outer + id - inner
  }
  return null
}

/** Returns the owner with root in place of each id that is not mapped, since chown(2) refuses such an id. */
export function mappedOwner({ uid, gid }: { uid: number; gid: number }): { uid: number; gid: number } {
  return { uid: outerId("uid", uid) === null ? 0 : uid, gid: outerId("gid", gid) === null ? 0 : gid }
}

/** Returns true in the machine's own user namespace, which alone maps the highest id. */
export function hasAllIds(): boolean {
  return outerId("uid", ID_MAX) !== null
}

/** Returns false in a user namespace that an ordinary user has made, where setgroups(2) always fails. */
export function maySetGroups(): boolean {
  return tryOr("allow", () => readFileSync("/proc/self/setgroups", "utf8").trim()) === "allow"
}
