/** Implements `network rm`: removes networks, and reports the objects that are removed with them. */
import { asOvlError, nullIfNotFound, type OvlError } from "../base/errors.ts"
import { plural } from "../base/name-list.ts"
import type { Client } from "../client/client.ts"
import { canAsk, requireConsent } from "./consent.ts"
import type { BaseContext } from "./context.ts"
import { forEachName } from "./for-each-name.ts"
import { pointToUndo } from "./undo-notice.ts"
import { withVersionHint } from "./version-hint.ts"
import { newProblem, type Problem, type WarningCode } from "../model/problem.ts"

/** Removes the networks, and resolves to the exit status. */
export async function removeNetworks(context: BaseContext, names: readonly string[], force: boolean) {
  const client = await context.client()
  const agreed = !force && canAsk(context.io) ? await askForStoppedContainers(context, client, names) : []
  const status = await forEachName(context, names, async (name) => {
    const forced = force ? await forcedLosses(client, name) : []
    const query = { force, ...(agreed.includes(name) && { stopped: true }) }
    return [...((await client.remove("networks", name, query)) ?? []), ...forced]
  })
  return pointToUndo(context, status)
}

/**
 * Asks for each network that stopped containers of other nodes need, and resolves to the names of these networks. Unlike
 * `--force`, the answer removes no endpoint that has come meanwhile. Errors: consent_missing.
 */
async function askForStoppedContainers(context: BaseContext, client: Client, names: readonly string[]) {
  const agreed: string[] = []
  for (const name of names) {
    // The removal itself reports why it is refused.
    const { risk } = (await client.networkRemoval(name, { force: false }).catch(() => null)) ?? {}
    if (!risk) continue
    const { ends } = await client.networkRemoval(name, { force: false, workloads: true })
    const effect = "removes the network with its rules, routes and names"
    requireConsent(context, { reason: risk, objects: ends, option: "--force", effect })
    agreed.push(name)
  }
  return agreed
}

/**
 * Implements `network rm --dry-run`. It sends only read requests, so that no daemon or leader of any version can
 * mistake it for a removal. Reports the names that would be refused, and resolves to the exit status that the removal
 * would have.
 */
export async function previewRemovals(context: BaseContext, names: readonly string[], force: boolean) {
  const client = await context.client()
  const ends: string[] = []
  const refusals: OvlError[] = []
  for (const name of names)
    try {
      const removal = await client.networkRemoval(name, { force, workloads: true })
      ends.push(...removal.ends)
      if (removal.risk) context.notice(removal.risk)
    } catch (thrown) {
      refusals.push(asOvlError(await withVersionHint(thrown, context)))
    }
  if (ends.length > 0 && context.settings.json) context.writeJson({ dryRun: true, ends })
  else if (ends.length > 0) context.notice("would remove:", ...ends.map((each) => `  ${each}`))
  return context.reportErrors(refusals)
}

/**
 * Returns warnings about the services and endpoints that only `--force` removes. The daemon's answer to the removal
 * does not list them, so that it stays 204 as programs expect. The removal reports an unknown name.
 */
async function forcedLosses(client: Client, name: string): Promise<Problem[]> {
  const removal = await client.networkRemoval(name, { force: true }).catch(nullIfNotFound)
  if (!removal) return []
  const warning = (code: WarningCode, kind: string, texts: string[], hint: string): Problem[] => {
    const message = `network ${removal.network}: ${plural(texts.length, kind)} removed with it: ${texts.join("; ")}`
    return texts.length > 0 ? [newProblem(code, { message, hint })] : []
  }
  return [
    ...warning(
      "services_removed",
      "service",
      removal.services,
      `a new network of this name starts without services; \`ovl history ${removal.network}\` shows them`,
    ),
    ...warning("endpoints_removed", "endpoint", removal.endpoints, "their programs still run, without this network"),
  ]
}
