/** Two PostgreSQL servers under Patroni, which keeps its state in keys and sessions and registers its members. */
import { expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import type { TestNode } from "../../support/cluster.ts"
import type { Background } from "../../support/host.ts"
import { dig } from "../../support/registry.ts"
import { mountPackages } from "../../support/unpacked-packages.ts"
import { AS_SERVICE_USER, agentsOfGroup, describeWithPrograms, PACKAGES, SLOW_MS, untilEqual } from "./programs.ts"

const BIN = "/usr/lib/postgresql/15/bin"

/** PostgreSQL refuses to run as root. */
function startPatroni({ machine, name, address }: TestNode): Background {
  mountPackages(machine, PACKAGES)
  const config = {
    scope: "pg",
    name,
    consul: { host: "127.0.0.1:8500", register_service: true, service_check_interval: "1s" },
    restapi: { listen: `${address}:8008`, connect_address: `${address}:8008` },
    bootstrap: { dcs: { ttl: 20, loop_wait: 2, retry_timeout: 5 }, initdb: ["no-sync"] },
    postgresql: {
      listen: `${address}:5432`,
      connect_address: `${address}:5432`,
      bin_dir: BIN,
      data_dir: "/run/pg/data",
      pgpass: "/run/pg/pgpass",
      authentication: { superuser: { username: "postgres" }, replication: { username: "replicator" } },
      parameters: { unix_socket_directories: "/run/pg", dynamic_shared_memory_type: "mmap" },
      pg_hba: ["local all all trust", "host all all all trust", "host replication all all trust"],
    },
  }
  machine.run("install -d -o nobody /run/pg")
  writeFileSync(machine.file("/run/pg/patroni.yml"), JSON.stringify(config))
  return machine.start(`${AS_SERVICE_USER} patroni /run/pg/patroni.yml`)
}

describeWithPrograms("Patroni", () => {
  const agents = agentsOfGroup()

  test(
    "fails over when the primary is killed, and primary.pg.service.consul follows",
    async () => {
      const { server, client } = agents
      const roles = () => ["primary", "replica"].map((tag) => dig(server.machine, `${tag}.pg.service.consul`))
      const sql = (tag: string, statement: string) => {
        const [address = ""] = dig(server.machine, `${tag}.pg.service.consul`)
        return server.machine
          .try([`${BIN}/psql`, "-qAt", "-U", "postgres", "-h", address, "-c", statement])
          .stdout.trim()
      }
      const first = startPatroni(client)
      await untilEqual(roles, [[client.address], []], first)
      const second = startPatroni(server)
      await untilEqual(roles, [[client.address], [server.address]], first, second)
      sql("primary", "create table notes as select 1 as id")
      await untilEqual(() => sql("replica", "select id from notes"), "1", second)
      first.signal("SIGKILL")
      client.machine.sh("kill -QUIT $(head -1 /run/pg/data/postmaster.pid)")
      await untilEqual(roles, [[server.address], []], second)
      expect(sql("primary", "insert into notes values (2); select sum(id) from notes")).toBe("3")
    },
    4 * SLOW_MS,
  )
})
