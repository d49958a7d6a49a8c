/**
 * Reports the default network of CNI runtimes in `ovl status`. It is read at each call: `ovl install cni` changes it.
 */
import { readdirSync } from "node:fs"
import { join } from "node:path"
import { readTextIfExists } from "../../linux/files/atomic-files.ts"
import { tryOr } from "../../base/errors.ts"
import { parseJson } from "../../base/json.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { DEFAULT_TENANT } from "../../model/name-rule.ts"
import type { CniView } from "../../model/nodes/node.ts"
import { CNI_DIRECTORY, CONFIG_FILE_PATTERN } from "./config-files.ts"
import { CHOICE_FILE, choiceSchema, networkCalled } from "./default-network.ts"
import { CHOOSE_DEFAULT_HINT } from "./protocol.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

export class CniStatus {
  constructor(
    private readonly clusterState: ClusterState,
    private readonly isInstalled: () => boolean,
  ) {}

  view(): CniView | undefined {
    if (!this.isInstalled()) return undefined
    const names = tryOr([], () => readdirSync(CNI_DIRECTORY))
    const earlier = names.filter((name) => CONFIG_FILE_PATTERN.test(name) && name < CHOICE_FILE)
    return {
      defaultNetworks: savedChoice()?.networks ?? [],
      earlierFiles: earlier.sort().map((name) => join(CNI_DIRECTORY, name)),
    }
  }

  problems(): Problem[] {
    const choice = this.isInstalled() && this.clusterState.revision > 0 ? savedChoice() : null
    if (!choice) return []
    return choice.networks.flatMap((name): Problem[] => {
      const network = networkCalled(this.clusterState.networks.values(), name)
      const hint = CHOOSE_DEFAULT_HINT
      const subject = `the default network of CNI runtimes, ${name},`
      if (!network) return [newProblem("cni_default_missing", { message: `${subject} does not exist`, hint })]
      if (choice.byOperator || network.tenant === DEFAULT_TENANT) return []
      return [newProblem("cni_default_of_tenant", { message: `${subject} is a tenant's and was not chosen`, hint })]
    })
  }
}

function savedChoice() {
  return tryOr(null, () => parseJson(choiceSchema, readTextIfExists(join(CNI_DIRECTORY, CHOICE_FILE))))
}
