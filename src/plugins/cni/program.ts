/**
 * `ovl` called as a CNI plugin. Runtimes start it for each call, so it loads little: the daemon does the work. Result and
 * errors go to stdout.
 */
import { callPluginRoute, readInput } from "../containers/plugin-program.ts"
import {
  CNI_ERRORS,
  CNI_VERSIONS,
  type CniEnvironment,
  CniError,
  cniErrorOf,
  type CniVersion,
  hasCommand,
  isCniVersion,
  readEnvironment,
} from "./protocol.ts"
import { parseJsonOrNull } from "../../base/json.ts"

export const CNI_PATH = "/api/v1/plugins/cni"

/** The body of a call to the daemon. */
export interface CniCall extends CniEnvironment {
  version: CniVersion
  config: unknown
}

/** Returns the exit status. */
export async function cniProgram(
  env: Readonly<Record<string, string | undefined>>,
  stdin: ReadableStream<Uint8Array>,
  out: (text: string) => void,
): Promise<number> {
  let version: string = CNI_VERSIONS.at(-1)!
  try {
    const called = readEnvironment(env)
    const input = await readInput(stdin)
    const config = called.command === "VERSION" && input.trim() === "" ? {} : parseConfig(input)
    if (typeof config.cniVersion === "string") version = config.cniVersion
    if (called.command === "VERSION") {
      out(`${JSON.stringify({ cniVersion: version, supportedVersions: CNI_VERSIONS })}\n`)
      return 0
    }
    const result = await callDaemon({ ...called, version: checkVersion(config, called.command), config })
    if (result !== null) out(`${JSON.stringify(result)}\n`)
    return 0
  } catch (thrown) {
    const { code, message, details } = cniErrorOf(thrown, env.CNI_COMMAND ?? "")
    out(`${JSON.stringify({ cniVersion: version, code, msg: message, ...(details ? { details } : {}) })}\n`)
    return 1
  }
}

function parseConfig(text: string): Record<string, unknown> {
  const config = parseJsonOrNull(text)
  if (typeof config === "object" && config !== null && !Array.isArray(config)) return config as Record<string, unknown>
  throw new CniError(CNI_ERRORS.undecodable, "network configuration on stdin: not a JSON object")
}

function checkVersion({ cniVersion }: Record<string, unknown>, command: string): CniVersion {
  const supported = `supported versions: ${CNI_VERSIONS.join(", ")}`
  if (!isCniVersion(cniVersion)) {
    const what = `cniVersion ${JSON.stringify(cniVersion ?? "0.1.0")} of the configuration is not supported`
    throw new CniError(CNI_ERRORS.incompatibleVersion, what, supported)
  }
  if (hasCommand(cniVersion, command)) return cniVersion
  throw new CniError(
    CNI_ERRORS.incompatibleVersion,
    `${command} needs a later cniVersion than ${cniVersion}`,
    supported,
  )
}

/** STATUS asks for the state as it is, so it does not wait for a daemon that restarts. */
function callDaemon(call: CniCall): Promise<unknown> {
  const { socket } = call.config as { socket?: unknown }
  return callPluginRoute(CNI_PATH, call, {
    ...(typeof socket === "string" ? { socket } : {}),
    waits: call.command !== "STATUS",
    isIdempotent: call.command !== "ADD",
  })
}
