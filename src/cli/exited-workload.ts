/** Explains the error for an endpoint that is not found because its workload has exited and so has no endpoint. */
import { nullIfNotFound, OvlError } from "../base/errors.ts"
import type { BaseContext } from "./context.ts"

/**
 * If `error` is an `endpoint_not_found` about a workload that has exited, adds this cause to the error. The daemon looks
 * `names` up in order, so the error is about the first name without an endpoint. Returns any other error unchanged.
 */
export async function withExitedWorkload(
  error: unknown,
  context: BaseContext,
  names: readonly string[],
): Promise<unknown> {
  if (!(error instanceof OvlError) || error.code !== "endpoint_not_found") return error
  const client = await context.client()
  const endpoints = await Promise.allSettled(names.map((name) => client.get("endpoints", name).catch(nullIfNotFound)))
  const missing = names[endpoints.findIndex((each) => each.status === "fulfilled" && each.value === null)]
  const list = await client.clusterWorkloads().catch(() => null)
  const exited = list?.workloads.find(({ name, status }) => name === missing && status === "exited")
  if (!exited) return error
  const { name, node, tenant, exitCode } = exited
  const { commandIn } = await import("../model/tenants/tenant.ts")
  const status = exitCode === null ? "" : ` with status ${exitCode}`
  return new OvlError(error.code, `${error.message}: workload ${name} has exited on ${node}${status}`, {
    hint: `\`${commandIn(tenant, `start ${name} --node ${node}`)}\` starts it again`,
  })
}
