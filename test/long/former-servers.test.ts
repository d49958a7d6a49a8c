/** Servers that return with an old state: after a restore elsewhere, or a new authority. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { saveBackup } from "../support/backups.ts"
import { type TestNode, withCluster } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { cutOff, problemOf, reconnect, recoverAlone } from "../support/recovery.ts"
import { allVote, joinServer, succeeds } from "../support/servers.ts"
import { watchForAbsence } from "../support/wait.ts"

setDefaultTimeout(180_000)

const HOSTS = { nodes: ["h1", "h2", "h3"], start: false }
/** In this time, a restored server calls each node of its backup several times. */
const SEVERAL_CALLS_MS = 15_000
type Hosts = [TestNode, TestNode, TestNode]

describeAsRoot("a former server", () => {
  test("is reported after a restore at another address, where status names the network that has opened", () =>
    withCluster(HOSTS, async (cluster) => {
      const [former, restored, client] = cluster.nodes as Hosts
      await former.serve()
      await client.join(former)
      former.ovl("network create red")
      const backup = await saveBackup(cluster, former)
      client.ovl("network update red --closed")
      await former.stop()
      await restored.launch(["serve", "--advertise", restored.address, "--restore", ...backup])
      const { message } = await problemOf(restored, "changes_lost", 60_000)
      expect(message).toMatch(/^a backup was restored.*network red lost the setting --closed/)
      await former.resume()
      expect((await problemOf(restored, "former_server")).message).toContain(`h1 runs at ${former.address}`)
    }))

  test("keeps serving when a trial of its backup comes within reach", () =>
    withCluster({ ...HOSTS, nodes: [...HOSTS.nodes, "trial"] }, async (cluster) => {
      const [first, second, client] = cluster.nodes as Hosts
      const trial = cluster.node("trial")
      await first.serve()
      await joinServer(second, first)
      await client.join(first)
      await allVote([first, second])
      const backup = await saveBackup(cluster, first)
      first.ovl("kv put later yes")
      cutOff(trial, [first, second, client])
      await trial.launch(["serve", "--advertise", trial.address, "--restore", ...backup])
      reconnect(trial)
      await problemOf(trial, "former_server")
      await watchForAbsence(SEVERAL_CALLS_MS)
      for (const node of [first, second, client]) {
        node.ovl(`kv put ${node.name} serves`)
        expect(node.ovl("kv get later")).toBe("yes")
      }
    }))

  test("stops after the recovered cluster has replaced its authority, and can join it", () =>
    withCluster(HOSTS, async (cluster) => {
      const [recovered, former] = cluster.nodes as Hosts
      await former.serve()
      await joinServer(recovered, former)
      await allVote([recovered, former])
      former.ovl("network create red")
      former.ovl("run -d --network red --name kept")
      cutOff(recovered, [former])
      await recoverAlone(recovered)
      await succeeds(recovered, "authority rotate")
      await succeeds(recovered, "authority rotate")
      await recovered.resume()
      reconnect(recovered)
      await problemOf(former, "server_superseded")
      expect((await problemOf(recovered, "former_server")).message).toMatch(/h2 .* stopped serving/)
      await former.stop()
      await joinServer(former, recovered)
      await allVote([recovered, former])
      recovered.ovl("run -d --network red --name other")
      await succeeds(recovered, "exec other ping -c 1 -w 5 kept")
    }))

  test("that has replaced its own authority is reported, and does not trust the recovered server", () =>
    withCluster(HOSTS, async (cluster) => {
      const [recovered, former, third] = cluster.nodes as Hosts
      await former.serve()
      for (const node of [recovered, third]) await joinServer(node, former)
      await allVote(cluster.nodes)
      cutOff(recovered, [former, third])
      await recoverAlone(recovered)
      await succeeds(recovered, "authority rotate")
      await succeeds(former, "authority rotate --without h1")
      reconnect(recovered)
      expect((await problemOf(recovered, "former_server")).message).toMatch(/h\d .* another certificate authority/)
      former.ovl("kv put serves yes")
    }))
})
