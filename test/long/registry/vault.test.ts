/** Two Vault servers with `storage "consul"`, one on a server node and one on a client node. */
import { expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import type { TestNode } from "../../support/cluster.ts"
import type { Background } from "../../support/host.ts"
import { agentRequest, dig } from "../../support/registry.ts"
import { AS_SERVICE_USER, agentsOfGroup, describeWithPrograms, SLOW_MS, untilEqual } from "./programs.ts"

async function startVault({ machine, address }: TestNode): Promise<Background> {
  writeFileSync(
    machine.file("/run/vault.hcl"),
    `storage "consul" { address = "127.0.0.1:8500" }
listener "tcp" {
  address = "${address}:8200"
  tls_disable = true
}
api_addr = "http://${address}:8200"
disable_mlock = true`,
  )
  machine.env.VAULT_ADDR = `http://${address}:8200`
  const vault = machine.start(`${AS_SERVICE_USER} vault server -config /run/vault.hcl`)
  await vault.waitForOutput("Vault server started", SLOW_MS)
  return vault
}

describeWithPrograms("Vault", () => {
  const agents = agentsOfGroup()

  test(
    "shows its active node in DNS, before and after that node stops",
    async () => {
      const { server, client } = agents
      const vaults = [await startVault(client), await startVault(server)]
      const roles = () => ["active", "standby"].map((tag) => dig(server.machine, `${tag}.vault.service.consul`))
      const statuses = () =>
        agentRequest<{ Status: string }[]>(server.machine, "health/checks/vault").map(({ Status }) => Status)
      await untilEqual(statuses, ["critical", "critical"], ...vaults)
      const init = client.machine.json<{ unseal_keys_hex: [string]; root_token: string }>(
        "vault operator init -key-shares=1 -key-threshold=1 -format=json",
      )
      const env = { VAULT_TOKEN: init.root_token }
      client.machine.run(`vault operator unseal ${init.unseal_keys_hex[0]}`)
      await untilEqual(roles, [[client.address], []], ...vaults)
      client.machine.run("vault secrets enable -path=secret kv", { env })
      client.machine.run("vault write secret/db password=kept", { env })
      server.machine.run(`vault operator unseal ${init.unseal_keys_hex[0]}`)
      await untilEqual(roles, [[client.address], [server.address]], ...vaults)
      vaults[0]!.signal("SIGTERM")
      await untilEqual(roles, [[server.address], []], ...vaults)
      expect(server.machine.run("vault read -field=password secret/db", { env })).toBe("kept")
      await untilEqual(statuses, ["passing"], ...vaults)
    },
    4 * SLOW_MS,
  )
})
