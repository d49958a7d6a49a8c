/** The only server returns with an earlier copy of its store: docs/operate/backup.md. The step undoes its own changes. */
import { strict as assert } from "node:assert"
import { cpSync, renameSync, rmSync } from "node:fs"
import { join } from "node:path"
import { until } from "../../support/wait.ts"
import type { Chore } from "../chore.ts"
import { allRun, isReady, type Model, STORE, servers } from "../model.ts"
import { restart } from "./hosts.ts"

const NETWORK = "reverted"
const WORKLOAD = "after-the-copy"

/** Returns a client that may close networks, and that notices a revert. */
const witnessOf = ({ hosts }: Model) => hosts.find(({ role, tenants }) => role === "client" && tenants === null)

/** After the copy, a client closes a network and runs a workload on it. Both must outlast the revert. */
const revert: Chore = {
  command: "revert-disk",
  weight: 1,
  possible: ({ model, host }) =>
    isReady(model, host) &&
    host.role === "server" &&
    servers(model).length === 1 &&
    witnessOf(model) !== undefined &&
    allRun(model) &&
    model.fault === null &&
    !STORE.isEtcd,
  apply: restart.apply,
  isAsynchronous: true,
  async perform(site, { model, host }) {
    const server = site.node(host.name)
    const client = site.node(witnessOf(model)!.name)
    const store = join(server.dataDir, "store")
    const copy = site.file("store-copy")
    client.ovl(`network create ${NETWORK} --subnet 10.77.0.0/24 --internal`)
    await site.stopDaemon(host.name, "SIGTERM")
    cpSync(store, copy, { recursive: true })
    await site.startDaemon(host.name)
    await until(() => client.try(`network update ${NETWORK} --closed`).status === 0, `${client.name} has a server`)
    client.ovl(`run -d --network ${NETWORK} --name ${WORKLOAD}`)
    const { ip } = client.endpoint(WORKLOAD)
    await site.stopDaemon(host.name, "SIGKILL")
    rmSync(store, { recursive: true })
    renameSync(copy, store)
    await site.startDaemon(host.name)
    const reportsRepair = () =>
      server.status().problems.some(({ message }) => message.includes(`network ${NETWORK} is closed again`))
    await until(reportsRepair, `${host.name} names the network that is closed again`)
    await until(() => server.network(NETWORK).endpoints.length === 1, `${host.name} has the endpoint again`)
    const { closed, endpoints } = server.network(NETWORK)
    assert.deepEqual({ closed, ip: endpoints[0]?.ip }, { closed: true, ip })
    client.ovl(`rm --force ${WORKLOAD}`)
    client.ovl(`network rm ${NETWORK}`)
    client.ovl("backup accept-loss")
  },
}

export const REVERTED_DISK_CHORES = [revert]
