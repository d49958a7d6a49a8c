/** The programs that `make test SUITE=registry` installs, and the cluster that they use. None contacts anything outside of it. */
import { afterAll, beforeAll } from "bun:test"
import { existsSync } from "node:fs"
import { resolve } from "node:path"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import type { Background, TestHost } from "../../support/host.ts"
import { describeUnless, NOT_ROOT } from "../../support/needs.ts"
import { DNS_OPTION } from "../../support/registry.ts"
import { until } from "../../support/wait.ts"

const PROGRAMS = resolve(import.meta.dir, "../../../.cache/conda-registry/bin")
export const PACKAGES = resolve(import.meta.dir, "../../../.cache/registry")
/** For a program's start, an election or a failover. */
export const SLOW_MS = 90_000

const DAEMON_OPTIONS = [...DNS_OPTION, "--http-users", "nobody"]
/** Runs a program under a user of its own, as its package's unit does. */
export const AS_SERVICE_USER = "setpriv --reuid nobody --regid nogroup --clear-groups"

export const describeWithPrograms = describeUnless(
  NOT_ROOT,
  existsSync(PROGRAMS) && existsSync(PACKAGES) ? null : "needs the programs of `make test SUITE=registry`",
)

export function addPrograms({ env }: TestHost): void {
  Object.assign(env, { PATH: `${PROGRAMS}:${env.PATH}`, HOME: "/run", CHECKPOINT_DISABLE: "1" })
}

/** Starts a real Consul, a client if it has a `server`, and waits until the catalog has it. */
export async function startConsul({ machine, name, address }: TestNode, server?: TestNode): Promise<void> {
  const role = server ? `-data-dir /run/consul -retry-join ${server.address}` : "-dev"
  const agent = machine.start(
    `consul agent ${role} -log-level warn -node ${name} -bind ${address} -hcl disable_update_check=true`,
  )
  // Its node has tagged addresses after its first synchronisation.
  const isListed = () => {
    const urls = ["health", "catalog"].map((api) => `127.0.0.1:8500/v1/${api}/node/${name}`)
    return /"passing".*"lan"/s.test(machine.try(["curl", "-s", ...urls]).stdout)
  }
  await until(isListed, () => `Consul starts: ${agent.stdout}`, SLOW_MS)
}

export interface Agents {
  cluster: TestCluster
  server: TestNode
  client: TestNode
}

/** A server and a client for the tests of a group. `OVL_TEST_AGENT=consul` checks a test against Consul itself. */
export function agentsOfGroup(agent = process.env.OVL_TEST_AGENT ?? "ovl"): Agents {
  const agents = {} as Agents
  beforeAll(async () => {
    const cluster = await TestCluster.start({ nodes: ["n1", "n2"], start: false })
    const server = cluster.node("n1")
    const client = cluster.node("n2")
    Object.assign(agents, { cluster, server, client })
    for (const { machine } of cluster.nodes) addPrograms(machine)
    await (agent === "consul" ? startConsul(server) : server.serve({ extra: DAEMON_OPTIONS }))
    await (agent === "consul" ? startConsul(client, server) : client.join(server, { extra: DAEMON_OPTIONS }))
  })
  afterAll(() => agents.cluster.close())
  return agents
}

/** Waits until `read` returns `wanted`. The error has the last value and the end of the programs' output. */
export function untilEqual<T>(read: () => T, wanted: T, ...programs: Background[]): Promise<void> {
  const logs = () => programs.map(({ stdout, stderr }) => (stdout + stderr).slice(-3_000)).join("\n")
  const what = () => `${JSON.stringify(wanted)}; it is ${JSON.stringify(read())}\n${logs()}`
  return until(() => Bun.deepEquals(read(), wanted), what, SLOW_MS)
}
