/** A workload that has exited has no endpoint, so a command that wants one does not find its name. */
import { OvlError } from "../base/errors.ts"
import type { Context } from "./context.ts"

/** Adds that cause to an `endpoint_not_found` about one of `names`. Returns any other error as it is. */
export async function withExitedWorkload(
  error: unknown,
  context: Pick<Context, "client">,
  names: readonly string[],
): Promise<unknown> {
  if (!(error instanceof OvlError) || error.code !== "endpoint_not_found") return error
  const missing = names.find((name) => error.message.startsWith(`endpoint ${name}: `))
  const client = await context.client()
  const list = await client.clusterWorkloads().catch(() => null)
  const exited = list?.workloads.find(({ name, status }) => name === missing && status === "exited")
  if (!exited) return error
  const { name, node, tenant, exitCode } = exited
  const { commandIn } = await import("../model/tenant.ts")
  const status = exitCode === null ? "" : ` with status ${exitCode}`
  return new OvlError(error.code, `${error.message}: workload ${name} has exited on ${node}${status}`, {
    hint: `\`${commandIn(tenant, `start ${name} --node ${node}`)}\` starts it again`,
  })
}
