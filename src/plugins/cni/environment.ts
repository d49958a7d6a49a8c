/** The variables with which a runtime calls a CNI plugin. */
import { CNI_ERRORS, CniError } from "./errors.ts"

export const CNI_COMMANDS = ["ADD", "DEL", "CHECK", "STATUS", "GC", "VERSION"] as const
export type CniCommand = (typeof CNI_COMMANDS)[number]

export interface CniEnvironment {
  command: CniCommand
  /** These are empty where the command does not use them. */
  containerId: string
  netns: string
  ifname: string
  /** `KEY=VALUE;...` */
  args: string
}

/** DEL must work without a namespace, which may be gone already. */
const REQUIRED: Record<CniCommand, readonly string[]> = {
  ADD: ["CNI_CONTAINERID", "CNI_NETNS", "CNI_IFNAME"],
  CHECK: ["CNI_CONTAINERID", "CNI_NETNS", "CNI_IFNAME"],
  DEL: ["CNI_CONTAINERID", "CNI_IFNAME"],
  STATUS: [],
  GC: [],
  VERSION: [],
}

const CONTAINER_ID = /^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,255}$/
/** The kernel's rule for interface names. */
const IFNAME = /^(?!\.{1,2}$)[^\s/:]{1,15}$/

/** Errors: invalidEnvironment. */
export function readEnvironment(env: Readonly<Record<string, string | undefined>>): CniEnvironment {
  const command = CNI_COMMANDS.find((each) => each === env.CNI_COMMAND)
  if (!command) throw invalid(`CNI_COMMAND ${JSON.stringify(env.CNI_COMMAND ?? "")}: not ${CNI_COMMANDS.join(", ")}`)
  const missing = REQUIRED[command].filter((name) => !env[name])
  if (missing.length > 0) throw invalid(`${command} needs ${missing.join(", ")}: not set`)
  const { CNI_CONTAINERID: containerId = "", CNI_IFNAME: ifname = "" } = env
  if (REQUIRED[command].length > 0) {
    if (!CONTAINER_ID.test(containerId)) throw invalid(`CNI_CONTAINERID ${JSON.stringify(containerId)}: malformed`)
    if (!IFNAME.test(ifname)) throw invalid(`CNI_IFNAME ${JSON.stringify(ifname)}: no interface can have this name`)
  }
  return { command, containerId, ifname, netns: env.CNI_NETNS ?? "", args: env.CNI_ARGS ?? "" }
}

function invalid(message: string): CniError {
  return new CniError(
    CNI_ERRORS.invalidEnvironment,
    message,
    "container runtimes call this program and set its variables; use `ovl` for commands",
  )
}
