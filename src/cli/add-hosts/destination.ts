/** The `[USER@]HOST` arguments of `ovl node add`, and the command line of `ssh` for each. */
import { PORT_MAX } from "../../base/limits.ts"
import { isIPv6 } from "node:net"
import { usageError } from "../usage-error.ts"

export interface Destination {
  /** The argument as it was typed. */
  text: string
  user: string | null
  host: string
  port: number | null
}

/**
 * A name has no character that a shell interprets, and does not look like an option: ssh before 9.6 puts names into the
 * shell command of `ProxyCommand` unchecked.
 */
const NAME = /^(?!-)[\p{L}\p{N}_.+%@:/-]+$/u
const HOST_AND_PORT = /^(?:\[(?<bracketed>.+)\]|(?<plain>[^:]+))(?::(?<port>\d+))?$/

/** Parses `[ssh://][USER@]HOST[:PORT]`. Errors: argument_invalid (usage). */
export function parseDestination(text: string): Destination {
  const invalid = (why: string) =>
    usageError(
      "argument_invalid",
      `node add: ${JSON.stringify(text)} ${why}`,
      "write each host as host-2, admin@192.168.1.52, host-2:2222 or [fd00::2]:2222, or give it an alias in ~/.ssh/config",
    )
  const login = text.replace(/^ssh:\/\//, "")
  const at = login.lastIndexOf("@")
  const user = at < 0 ? null : login.slice(0, at)
  const address = login.slice(at + 1)
  const parts: Record<string, string> | undefined = isIPv6(address)
    ? { plain: address }
    : HOST_AND_PORT.exec(address)?.groups
  const host = parts?.bracketed ?? parts?.plain ?? ""
  const port = parts?.port === undefined ? null : Number(parts.port)
  if (user !== null && !NAME.test(user)) throw invalid("has an invalid user name")
  if (!NAME.test(host)) throw invalid("has an invalid host name")
  if (port !== null && (port < 1 || port > PORT_MAX)) throw invalid("has an invalid port")
  return { text, user, host, port }
}

/** These settings override the user's configuration. None of them concerns host keys or authentication. */
const SSH_SETTINGS = [
  "RequestTTY=no",
  "RemoteCommand=none",
  "ClearAllForwardings=yes",
  "ServerAliveInterval=15",
  "ServerAliveCountMax=4",
]

/** Returns the command that runs `sh` on the host. The login shell gets only that word, so it may be fish or csh. */
export function sshCommand({ user, host, port }: Destination): string[] {
  return [
    "ssh",
    ...SSH_SETTINGS.flatMap((setting) => ["-o", setting]),
    ...(port === null ? [] : ["-p", String(port)]),
    "--",
    user === null ? host : `${user}@${host}`,
    "sh",
  ]
}
