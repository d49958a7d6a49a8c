/** The user that a workload's command runs as, from the host's /etc/passwd and /etc/group, as `docker run --user` reads them. */
import { OvlError } from "../../base/errors.ts"
import type { WorkloadUser } from "../../model/workloads/workload.ts"
import { readTextIfExists } from "../../linux/files/atomic-files.ts"
import { outerId } from "../../linux/host/user-namespace.ts"

export interface UserFiles {
  passwd: string
  group: string
}

/** The highest id of a user or a group. The next number means "unchanged" to the kernel. */
const ID_MAX = 4_294_967_294
const ID_PATTERN = /^\d{1,10}$/

function hostFiles(): UserFiles {
  return { passwd: readTextIfExists("/etc/passwd") ?? "", group: readTextIfExists("/etc/group") ?? "" }
}

/**
 * Resolves `NAME|UID[:GROUP|GID]`. A number needs no entry in the host's files; a name without a group has the user's
 * own groups. Errors: `user_unknown` (not_found).
 */
export function resolveUser(text: string, files: UserFiles = hostFiles()): WorkloadUser {
  const user = lookUpUser(text, files)
  if (outerId("uid", user.uid) !== null && outerId("gid", user.gid) !== null) return user
  throw new OvlError("user_unknown", `--user ${text}: this host's user namespace has no ${user.uid}:${user.gid}`, {
    hint: "leave out --user; a lab has other users only if it is started with sudo",
  })
}

function lookUpUser(text: string, files: UserFiles): WorkloadUser {
  const [user = "", group, ...rest] = text.split(":")
  if (user === "" || group === "" || rest.length > 0) throw unknownUser(text, "not in the form USER[:GROUP]")
  const entry = lines(files.passwd).find(([name, , uid]) => name === user || uid === user)
  const uid = numberOf(entry?.[2] ?? user)
  if (uid === null) throw unknownUser(text, `this host has no user ${user}`)
  const name = entry?.[0] ?? null
  const home = entry?.[5] || "/"
  const memberships = lines(files.group).filter(
    ([, , , members = ""]) => name !== null && members.split(",").includes(name),
  )
  if (group === undefined)
    return {
      uid,
      gid: numberOf(entry?.[3] ?? "0") ?? 0,
      groups: memberships.flatMap(([, , gid = ""]) => numberOf(gid) ?? []),
      name,
      home,
    }
  const gid = numberOf(lines(files.group).find(([each]) => each === group)?.[2] ?? group)
  if (gid === null) throw unknownUser(text, `this host has no group ${group}`)
  return { uid, gid, groups: [], name, home }
}

function lines(text: string): string[][] {
  return text.split("\n").map((line) => line.split(":"))
}

function numberOf(text: string): number | null {
  return ID_PATTERN.test(text) && Number(text) <= ID_MAX ? Number(text) : null
}

function unknownUser(text: string, why: string): OvlError {
  return new OvlError("user_unknown", `--user ${text}: ${why}`, {
    hint: "use a name of /etc/passwd or a number, with or without a group: www-data, 1000 or 1000:100",
  })
}
