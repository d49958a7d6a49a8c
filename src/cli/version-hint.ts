/** Explains the refusals of a daemon that was not restarted after its executable was replaced. */
import { OvlError } from "../base/errors.ts"
import { isUnknownField } from "../base/matched-texts.ts"
import { VERSION } from "../base/version.ts"
import type { BaseContext } from "./context.ts"
import { daemonAction } from "../linux/host/installed-service.ts"

/** Replaces an error's hint with advice to upgrade, if the daemon lacks a route or a field and runs another version. */
export async function withVersionHint(thrown: unknown, context: BaseContext): Promise<unknown> {
  if (!(thrown instanceof OvlError)) return thrown
  if (thrown.code !== "path_unknown" && !isUnknownField(thrown)) return thrown
  const version = await daemonVersion(context).catch(() => VERSION)
  if (version === VERSION) return thrown
  const hint = `the daemon runs ovl ${version}, and this program is ${VERSION}: upgrade and ${daemonAction("restart")}`
  return thrown.reworded({ hint })
}

async function daemonVersion(context: BaseContext): Promise<string> {
  const client = await context.client()
  return (await client.status()).node.version
}
