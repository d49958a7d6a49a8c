/** Consul's own command against a client node. */
import { expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { dig } from "../../support/registry.ts"
import { agentsOfGroup, describeWithPrograms, untilEqual } from "./programs.ts"

describeWithPrograms("the consul command", () => {
  const agents = agentsOfGroup()
  const consul = (line: string) => agents.client.machine.run(`consul ${line}`).trim()

  test("registers, lists, watches and deregisters services, and sets maintenance", async () => {
    const { server, client } = agents
    const watch = server.machine.start("consul watch -type=service -service=web -passingonly=true cat")
    const watched = () => JSON.parse(watch.stdout.trim().split("\n").at(-1) || "null")?.length
    await untilEqual(watched, 0, watch)
    consul("services register -name=web -port=80 -tag=v1 -meta=env=prod")
    await untilEqual(watched, 1, watch)
    const file = `service {\n name = "db"\n port = 5432\n check {\n ttl = "10m"\n status = "passing"\n }\n}`
    writeFileSync(client.machine.file("/run/db.hcl"), file)
    consul("services register /run/db.hcl")
    await untilEqual(() => dig(server.machine, "db.service.consul"), [client.address])
    expect(consul("catalog services -tags").split(/\s+/)).toEqual(["consul", "db", "web", "v1"])
    expect(consul("catalog services -node=n2")).toBe("db\nweb")
    expect(consul("catalog nodes -service=web")).toMatch(/^Node.*\nn2 +\w+ +192\.168\.1\.52 +dc1$/)
    expect(consul("catalog nodes -filter=Node==n1")).toMatch(/^Node.*\nn1 .*$/)
    expect(consul("catalog datacenters")).toBe("dc1")
    for (const scope of ["-service=web", ""]) {
      consul(`maint -enable -reason=repair ${scope}`)
      expect(consul("maint")).toMatch(/Reason: +repair/)
      await untilEqual(watched, 0, watch)
      consul(`maint -disable ${scope}`)
      await untilEqual(watched, 1, watch)
    }
    consul("services deregister -id=web")
    consul("services deregister /run/db.hcl")
    await untilEqual(() => consul("catalog services"), "consul")
  })

  test("lists members, moves keys and takes a lock", () => {
    expect(consul("members")).toMatch(/\nn1 .* alive +server .*\nn2 .* alive +client /)
    expect(consul("info")).toContain("known_servers = 1")
    consul("kv put config/port 8080")
    const input = consul("kv export config/")
    consul("kv delete -recurse config/")
    agents.client.machine.run("consul kv import -", { input })
    expect(consul("kv get config/port")).toBe("8080")
    expect(consul("lock jobs/one echo held")).toBe("held")
  })
})
