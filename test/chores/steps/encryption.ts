/** Makes a network secure while its workloads run: docs/topics/encryption.md. */
import { anyName, type Chore } from "../chore.ts"
import { startWaiting } from "../life-cycle.ts"
import { allRun, isOn, isReady, type Model, named, type Network } from "../model.ts"
import { argumentsOf } from "../tenancy.ts"

export const MAKE_SECURE = "make-secure"

/**
 * A backup shares its networks with the model, so the model could not follow a restore that undoes the change. It also
 * does not know that `docker network prune` keeps such a network.
 */
function mayBecomeSecure({ backup }: Model, network: Network): boolean {
  return !network.secure && !network.isOfDocker && !backup?.networks.includes(network)
}

const candidates = (model: Model) => model.networks.filter((network) => mayBecomeSecure(model, network))

const makeSecure: Chore = {
  command: MAKE_SECURE,
  weight: 2,
  draw: (random, model) => [anyName(random, candidates(model))],
  possible: ({ model, host, operands: [name] }) =>
    named(candidates(model), name) !== undefined && isReady(model, host) && allRun(model) && !model.fault,
  apply({ model, operands: [name = ""] }) {
    named(model.networks, name)!.secure = true
    for (const workload of model.workloads.filter((each) => isOn(each, name)))
      workload.guarded = [...workload.guarded, named(model.networks, name)!]
    startWaiting(model)
  },
  perform: async (site, { host, operands }) =>
    site.node(host.name).try(argumentsOf(["network", "update", ...operands, "--secure"])),
}

export const ENCRYPTION_CHORES = [makeSecure]
