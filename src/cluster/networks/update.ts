/** Changes the settings of a network that its endpoints' addresses do not depend on. */
import { OvlError } from "../../base/errors.ts"
import { COMPOSE_NETWORK_LABEL } from "../../model/labels.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import type { Records } from "../draft.ts"
import { updatedNetwork } from "../../model/networks/network-settings.ts"
import { type ClusterContext, clusterRecord, timestamp } from "../context.ts"
import { existingRecord, readRecord, unchangedRecord } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { type Decision, NETWORKS_LOCK, noChange, NODES_LOCK } from "../transactions.ts"
import { networkOperations } from "./creation.ts"
import { checkLabels } from "./validate.ts"
import { checkConsulPrefix } from "../../model/networks/consul-access.ts"
import { newOptionOf } from "../../model/networks/setting-values.ts"
import { withRaisedVersion } from "../nodes/cluster-version.ts"

/** Updates a network. Errors: network_not_found, labels_invalid, nodes_too_old, and the errors of `updatedNetwork`. */
export async function updateNetwork(
  { store, transactions, clock }: ClusterContext,
  params: Params<"updateNetwork">,
): Promise<Answer<"updateNetwork">> {
  const { result, revision } = await transactions.run([NETWORKS_LOCK, NODES_LOCK], () => {
    const decision = decideNetworkUpdate(store, params, timestamp(clock))
    checkComposeLabels(readRecord(store, "networks", params.id)!, decision.result)
    return decision
  })
  return { network: result, revision }
}

/**
 * Refuses to change the labels of a network that Compose has created. After `compose down`, Compose creates the network
 * again, and its containers are refused if the labels differ.
 */
function checkComposeLabels({ name, labels }: NetworkRecord, changed: NetworkRecord): void {
  if (labels[COMPOSE_NETWORK_LABEL] === undefined || Bun.deepEquals(labels, changed.labels)) return
  throw new OvlError("labels_invalid", `network ${name}: its labels are those of a Compose file`, {
    hint: "change them in that file",
  })
}

export function decideNetworkUpdate(
  store: Records,
  { id, ...update }: Params<"updateNetwork">,
  updated: string,
): Decision<NetworkRecord> {
  const before = existingRecord(store, "networks", id)
  const changed = updatedNetwork(before, update)
  if (Bun.deepEquals(changed, before)) return noChange(before)
  checkLabels(changed)
  const { kvPrefix } = clusterRecord(store)
  checkConsulPrefix(changed, kvPrefix)
  const network = { ...changed, updated }
  const operations = networkOperations(kvPrefix, network)
  const decision = { compare: [unchangedRecord(store, "networks", id)], operations, result: network }
  const newOption = newOptionOf(network)
  return newOption ? withRaisedVersion(store, newOption, decision) : decision
}
