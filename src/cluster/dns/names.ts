/** Adds and removes names. Names use RULES_LOCK, under which `apply` and the removal of a network also change them. */
import { OvlError } from "../../base/errors.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { NAME_ID_CHARS, type NameRecord, type NameSettings } from "../../model/dns/name.ts"
import {
  checkNameOn,
  describeName,
  nameRemovalCommand,
  NAMES_MAX,
  nameSettings,
  NETWORK_NAMES_MAX,
} from "../../model/dns/settings.ts"
import * as keys from "../../model/store/keys.ts"
import { type ClusterContext, timestamp } from "../context.ts"
import type { Records } from "../draft.ts"
import type { Changes } from "../endpoints/removal.ts"
import { partChange, partCreation } from "../network-parts.ts"
import { recordsExhausted } from "../record-limits.ts"
import { existingRecord, readRecord, recordsByIndex } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { hasRoom } from "../tenants/quotas.ts"
import { type Decision, noChange, RULES_LOCK } from "../transactions.ts"

/** Builds a name's record. Its id is a hash of the network and the name, so a network has each name only once. */
export function newName(networkId: string, settings: NameSettings, created: string): NameRecord {
  const id = Bun.SHA256.hash(`${networkId} ${settings.name}`, "hex").slice(0, NAME_ID_CHARS)
  return { id, networkId, ...settings, created }
}

/**
 * Adds a name, or returns an equal name that already exists. Errors: network_not_found, name_exists, records_exhausted,
 * dns_name_invalid.
 */
export async function addName(
  { store, clusterState, transactions, clock }: ClusterContext,
  { networkId, ...request }: Params<"addName">,
): Promise<Answer<"addName">> {
  const record = newName(networkId, nameSettings(request), timestamp(clock))
  const { result, revision } = await transactions.run([RULES_LOCK], () => decideName(store, clusterState(), record))
  return { record: result, revision }
}

export function decideName(store: Records, clusterState: ClusterState, record: NameRecord): Decision<NameRecord> {
  const network = existingRecord(store, "networks", record.networkId)
  const present = readRecord(store, "names", record.id)
  if (present && describeName(present) !== describeName(record)) throw nameExists(network.name, present)
  if (present) return noChange(present)
  checkNameOn(network, record)
  if (!hasRoom({ store, clusterState, tenant: network.tenant }, "names", NAMES_MAX))
    throw recordsExhausted("name", `${NAMES_MAX} names`)
  const { entries } = store.range(keys.ownNamesPrefix(network.id), { limit: NETWORK_NAMES_MAX })
  if (entries.length >= NETWORK_NAMES_MAX)
    throw recordsExhausted("name", `${NETWORK_NAMES_MAX} names`, `network ${network.name}`)
  return partCreation(store, "names", record)
}

/** Returns the changes that overwrite a stored name, so that no revision lacks the name. Errors: dns_name_invalid. */
export function nameChange(store: Records, record: NameRecord): Changes {
  checkNameOn(readRecord(store, "networks", record.networkId)!, record)
  return partChange(store, "names", record)
}

function nameExists(network: string, present: NameRecord): OvlError {
  return new OvlError("name_exists", `network ${network}: already has the name ${describeName(present)}`, {
    hint: `\`${nameRemovalCommand(network, present.name)}\` removes only that name; \`ovl apply\` changes it in one step`,
  })
}

export function namesOn(store: Records, networkId: string): NameRecord[] {
  return recordsByIndex(store, "names", keys.ownNamesPrefix(networkId)).toArray()
}
