/** Secure networks beside the releases: 0.1 would send them in plain, and 0.2 does not mark its workloads. */
import { expect } from "bun:test"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { until } from "../support/wait.ts"
import { isRoot, testUnless } from "../support/needs.ts"
import { reboot } from "../support/reboot.ts"
import { pings, SECRET, UnderlayTap } from "../support/tunnel.ts"
import { loadIdentity } from "../../src/agent/host/identity.ts"
import { releasedProgram } from "./released.ts"

const released = isRoot ? releasedProgram("0.1.0") : { missing: "needs root" }
const before = "path" in released ? [released.path] : []
const second = isRoot ? releasedProgram("0.2.0") : { missing: "needs root" }

testUnless("missing" in released ? released.missing : null)(
  "a node of the released build prevents a secure network, and cannot join or return while there is one",
  async () => {
    const cluster = await TestCluster.start({ nodes: ["server", "old", "late"], start: false })
    try {
      const [server, old, late] = cluster.nodes as [TestNode, TestNode, TestNode]
      old.program = late.program = before
      await server.serve()
      await old.join(server)
      const create = () => server.try("network create vault --secure")
      expect(create()).toMatchObject({ status: 4, stderr: expect.stringContaining("older: old (0.1.0)") })

      old.program = ovlCommand()
      await old.resume()
      await until(() => create().status === 0, "the network is created")
      await until(() => old.status().tunnel !== undefined, "the node has its tunnel")
      await expect(late.join(server)).rejects.toThrow("secure network vault: needs version 0.2.0")
      old.program = before
      await expect(old.resume()).rejects.toThrow("node.json")

      old.program = ovlCommand()
      await old.resume()
      server.ovl("network rm vault")
      await until(() => loadIdentity(old.dataDir)?.format === 1, "the node has removed its tunnel")
      old.program = before
      await old.resume()

      // Stopped before the network exists, nothing marks its data directory.
      old.program = ovlCommand()
      await old.resume()
      await until(() => server.nodes().every(({ version }) => version !== "0.1.0"), "the upgrade is recorded")
      // The copy of the cluster state that it started from may have had the former secure network.
      await until(() => loadIdentity(old.dataDir)?.format === 1, "the node has no tunnel")
      await old.stop()
      expect(create().status).toBe(0)
      old.program = before
      await old.resume()
      await until(() => server.status().problems.some(({ code }) => code === "node_cannot_encrypt"), "it is reported")
      await old.untilHasNetwork("vault")
      expect(old.try("run -d --network vault --name plain").stderr).toContain("has no WireGuard tunnel")
    } finally {
      await cluster.close()
    }
  },
  180_000,
)

testUnless("missing" in released ? released.missing : null)(
  "a server that missed the first secure network and returns with 0.1 cannot lead, and sends no plain frame",
  async () => {
    const cluster = await TestCluster.start({ nodes: ["a", "b", "old"], start: false })
    try {
      const [a, b, old] = cluster.nodes as [TestNode, TestNode, TestNode]
      await a.serve()
      for (const node of [b, old]) {
        const token = a.ovl("token create --role server")
        await node.launch([
          "join",
          a.address,
          "--server",
          "--token",
          token,
          "--name",
          node.name,
          "--advertise",
          node.address,
        ])
      }
      await until(() => a.nodes().every(({ voter }) => voter), "all are voters", 60_000)
      await old.stop()
      // The stopped server may have led. Status 4: an attempt without an answer has created the network.
      await until(() => [0, 4].includes(a.try("network create vault --secure").status ?? 1), "a leader has created it")
      a.ovl("run -d --network vault --name peer")
      const tap = await UnderlayTap.start(cluster)
      old.program = before
      await old.resume()
      const problem = () => a.status().problems.find(({ code }) => code === "node_cannot_encrypt")
      await until(() => problem() !== undefined, "it is reported")
      const leads = a.try("raft transfer old").status === 0
      const runs = old.try("run -d --network vault --name plain").status === 0
      if (runs) pings(old, "plain", "peer", { waitSeconds: 1 })
      expect({ leads, runs, leaks: await tap.contains(SECRET) }).toEqual({ leads: false, runs: false, leaks: false })

      old.program = ovlCommand()
      await old.resume()
      await until(() => old.try("run -d --network vault --name upgraded").status === 0, "it takes part again", 60_000)
      expect(pings(old, "upgraded", "peer")).toBe(true)
      expect([problem(), await tap.contains(SECRET)]).toEqual([undefined, false])
    } finally {
      await cluster.close()
    }
  },
  180_000,
)

testUnless("missing" in second ? second.missing : null)(
  "a client of 0.2 cannot end the secure default, and its workloads stay off plain networks after the upgrade",
  async () => {
    const cluster = await TestCluster.start({ nodes: ["server", "old"], start: false })
    try {
      const [server, old] = cluster.nodes as [TestNode, TestNode]
      await server.serve({ extra: ["--secure-by-default"] })
      old.program = "path" in second ? [second.path] : []
      await old.join(server, { extra: ["--no-secure-by-default"] })
      for (const name of ["early", "late", "open --no-secure"]) server.ovl(`network create ${name}`)
      expect(server.network("early").secure).toBe(true)
      await old.untilHasNetwork("open")
      for (const name of ["early", "late", "open"])
        old.ovl(`run -d --restart always --network ${name} --name on-${name}`)
      const replace = (name: string) => {
        server.ovl(`network rm --force ${name}`)
        server.ovl(`network create ${name} --no-secure`)
      }
      replace("early")
      await until(() => old.try("network inspect early").stdout.includes('"secure": false'), "the client has noticed")
      await old.stop()
      old.program = ovlCommand()
      await old.resume()
      await reboot(old)
      for (const name of ["late", "open"]) replace(name)
      await old.resume()
      await until(() => old.network("open").id === server.network("open").id, "the client has caught up")
      await old.stop()
      await reboot(old)
      await old.resume()
      await until(() => server.network("open").endpoints.length === 1, "the plain workload is back")
      const held = old.status().problems.filter(({ code }) => code === "network_not_secure")
      expect(held.map(({ message }) => message.split(" ")[1]).sort()).toEqual(["on-early", "on-late"])
      expect(["early", "late"].flatMap((name) => server.network(name).endpoints)).toEqual([])
    } finally {
      await cluster.close()
    }
  },
  180_000,
)
