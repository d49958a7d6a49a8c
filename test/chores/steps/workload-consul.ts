/**
 * Lets a workload use Consul's API and Prometheus' discovery after whatever came before, and ends that again: docs/integrations/consul.md#the-api-for-workloads.
 */
import { until } from "../../support/wait.ts"
import { isSettled } from "../checks/services.ts"
import { anyName, type Chore, type Situation } from "../chore.ts"
import { isReady, isRunning, members, type Model, named } from "../model.ts"
import type { Site } from "../site.ts"
import { DEFAULT, tenantOf } from "../tenancy.ts"

const CLIENT = "consul-client"

const hasDiscovery = ({ hosts }: Model) => hosts.every(({ isOld }) => !isOld)

async function use(site: Site, { model, host, operands: [network = ""] }: Situation): Promise<void> {
  const node = site.node(host.name)
  const address = `http://${node.network(network).subnets[0]!.gateway}:8500/v1/kv`
  const own = `networks/${network}/chore`
  const answers = (method: string, key: string, status: string) => {
    const curl = `exec ${CLIENT} -- curl -s -m 2 -o /dev/null -w %{http_code} -X ${method} ${keys}/${key}`
    return until(() => node.try(curl).stdout === status, `${method} of ${key} has the status ${status}`)
  }
  node.ovl(`run -d --network ${network} --name ${CLIENT} --env-file -`, { input: `KEYS=${address}\n` })
  const keys = node.exec(CLIENT, "printenv KEYS")
  node.ovl(`network update ${network} --consul write`)
  await answers("GET", own, model.closed.includes(network) ? "403" : "404")
  const rule = node.ovl(`rule add ${network} --from ${CLIENT} --to net:consul`)
  for (const method of ["PUT", "GET", "DELETE"]) await answers(method, own, "200")
  await answers("PUT", "chore", "403")
  if (hasDiscovery(model)) {
    node.ovl(`network update ${network} --prometheus`)
    const discovery = `exec ${CLIENT} -- curl -s -m 2 ${new URL("/api/v1/discovery/prometheus", keys)}`
    await until(() => node.try(discovery).stdout.includes(`"container":"${CLIENT}"`), "Prometheus finds the client")
    node.ovl(`network update ${network} --no-prometheus`)
  }
  node.ovl(`rule rm ${rule}`)
  node.ovl(`network update ${network} --consul off`)
  await answers("GET", own, "000")
  node.ovl(`rm --force ${CLIENT}`)
}

const useConsul: Chore = {
  command: "use-consul",
  weight: 3,
  draw: (random, model) => [anyName(random, model.networks)],
  possible({ model, host, operands: [name = ""] }) {
    const network = named(model.networks, name)
    const isSuitable = !!network?.subnet && network.hasGateway && tenantOf(name) === DEFAULT
    const areCurrent = isSettled(model) && members(model).every(isRunning)
    return isReady(model, host) && host.tenants === null && isSuitable && areCurrent
  },
  apply({ model }) {
    if (hasDiscovery(model)) model.refusesOld = true
  },
  perform: use,
}

export const WORKLOAD_CONSUL_CHORES = [useConsul]
