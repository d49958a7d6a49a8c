/** Every node lists its tenants. A token lists the networks of its tenant and no others, and a removed one nothing. */
import type { NetworkView } from "../../../src/model/networks/network.ts"
import type { TenantView } from "../../../src/model/tenants/tenant.ts"
import type { TestNode } from "../../support/cluster.ts"
import { hasQuorum, isRunning } from "../model.ts"
import { DEFAULT, nameIn, tenantOf } from "../tenancy.ts"
import { type Check, differences } from "./check.ts"

const URL = "http://127.0.0.1:8500/api/v1/networks?tenant=*"

function networksFor({ machine }: TestNode, token: string): string[] {
  const answer = machine.run(["curl", "-sS", "-w", "\n%{http_code}", "-H", `Authorization: Bearer ${token}`, URL])
  const body = answer.slice(0, -3)
  const status = answer.slice(-3)
  if (status !== "200") return [`status ${status}`]
  return (JSON.parse(body) as NetworkView[]).map(({ tenant, name }) => nameIn(tenant, name))
}

export const tenants: Check = (site, model) => {
  if (!hasQuorum(model) || model.tenants.length + site.tokens.size === 0) return []
  return model.hosts
    .filter((host) => isRunning(host))
    .flatMap((host) => {
      const node = site.node(host.name)
      const listed = node.get<TenantView[]>("tenants").map(({ name }) => name)
      const ofTokens = [...(host.tenants ? [] : site.tokens)].flatMap(([step, { token }]) => {
        const tenant = model.tokens.find(({ createdAt }) => createdAt === step)?.tenant
        const own = model.networks.map(({ name }) => name).filter((name) => tenantOf(name) === tenant)
        const where = `${host.name} with the token of step ${step}`
        return differences("token", where, tenant ? own : ["status 403"], networksFor(node, token))
      })
      return [...differences("tenants", host.name, host.tenants ?? [DEFAULT, ...model.tenants], listed), ...ofTokens]
    })
}
