/** Tells the user what `attach --wireguard` has done, because one command line creates, changes or prints a client. */
import type { EndpointView } from "../model/endpoints/endpoint.ts"

type Client = Pick<EndpointView, "name" | "labels" | "owner">

/** Compares the client before and after the command. `before` is null for a new client. */
export function clientChanges(
  before: Client | null,
  after: Client,
  wantsNewKey: boolean,
  givenLabels?: Client["labels"],
) {
  const { name, owner, labels = {} } = after
  const notices: string[] = []
  const warnings: string[] = []
  if (before === null) {
    if (wantsNewKey) warnings.push(`--new-key: no client ${name} existed, so no former file has ended`)
    notices.push(`${name} is a new client`)
  } else if (before.owner?.id !== owner?.id) notices.push(`${name} has a new key: its former file no longer works`)
  else if (wantsNewKey) warnings.push(`--new-key: ${name} already had this key, so its former file still works`)
  const removed = Object.entries(before?.labels ?? {}).filter(([key]) => !Object.hasOwn(labels, key))
  if (removed.length > 0)
    warnings.push(
      `--label replaces all labels: ${name} no longer has ${removed.map((each) => each.join("=")).join(", ")}`,
    )
  const kept = Object.keys(labels).filter((key) => givenLabels && !Object.hasOwn(givenLabels, key))
  if (kept.length > 0)
    warnings.push(
      `${name} keeps its labels ${kept.join(", ")}: --label removes them only with a new label or --new-key`,
    )
  if (owner?.expires) notices.push(`${name} expires at ${owner.expires}`)
  return { notices, warnings }
}
