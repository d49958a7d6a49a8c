/** A cluster with three tenants, each of which has one of everything that Consul's API shows. */
import { readRecord, writeRecord } from "../../src/cluster/records.ts"
import { dockerRecordKey } from "../../src/model/networks/docker-record.ts"
import { kvKey } from "../../src/model/store/keys.ts"
import type { TokenSpec } from "../../src/model/nodes/node.ts"
import { type Fixture, type FixtureOptions, openFixture, SELF } from "./api-fixture.ts"
import { endpointSpec } from "./cluster-harness.ts"

export interface Owner {
  tenant: string
  /** In the names of all its objects. A request may name it. */
  name: string
  /** In the content of all its objects. No request has it. */
  secret: string
  folder: string
  key: string
  /** Docker's record of its network. */
  record: string
  session: string
}

export interface Sent {
  method?: string
  target: string
  body?: unknown
}

export class World {
  readonly owners: Owner[] = []
  /** The registry's last change after a reset. */
  #registered = -1

  private constructor(readonly fixture: Fixture) {}

  static async open(options: FixtureOptions): Promise<World> {
    const world = new World(await openFixture({ ...options }))
    for (const tenant of ["default", "acme", "beta"]) await world.#addOwner(tenant)
    await world.reset()
    return world
  }

  async #addOwner(tenant: string): Promise<void> {
    const { node } = this.fixture
    const { cluster } = node
    const name = `name-of-${tenant}`
    const secret = `secret-of-${tenant}`
    if (tenant !== "default") await cluster.createTenant({ name: tenant })
    const { network } = await cluster.createNetwork({ name: secret, tenant, subnets: [{ subnet: "10.65.10.0/24" }] })
    const publish = tenant === "default" ? ["8080:80"] : []
    await cluster.createService({
      name,
      networkId: network.id,
      ports: ["80"],
      check: "none",
      select: "label:a=b",
      publish,
    })
    const { revision } = await cluster.createEndpoints([
      endpointSpec(network.id, SELF, secret, { netns: `/${name}`, labels: { a: "b" } }),
    ])
    await node.waitForRevision(revision)
    const folder = tenant === "default" ? "test/" : `tenants/${tenant}/`
    const record = dockerRecordKey(node.kvPrefix, network.id)
    const session = crypto.randomUUID()
    this.owners.push({ tenant, name, secret, folder, key: folder + name, record, session })
  }

  /** Makes keys, sessions and registrations what they were at first. */
  async reset(): Promise<void> {
    const { store, node } = this.fixture
    for (const { id } of store.sessions()) await store.destroySession(id)
    await store.transact({ operations: [{ op: "deletePrefix", prefix: kvKey("te") }] })
    for (const { tenant, secret, key, session } of this.owners) {
      const spec = { id: session, name: secret, node: node.name, checks: [], lockDelayMs: 0, ttl: "", ttlMs: 0 }
      await store.createSession({ ...spec, behavior: "delete", ...(tenant !== "default" && { tenant }) })
      await store.kv([{ verb: "lock", key: kvKey(key), value: Buffer.from(secret), flags: 0n, session }])
    }
    if (store.lastChange("registry/") !== this.#registered) await this.#register(this.owners[0]!)
    this.#registered = store.lastChange("registry/")
  }

  async #register({ name, secret }: Owner): Promise<void> {
    const { node } = this.fixture
    const put = (path: string, body?: unknown) => this.send("socket", { method: "PUT", target: `/v1/${path}`, body })
    const registered = await node.registry.read()
    for (const { CheckID } of registered.checks()) await put(`agent/check/deregister/${CheckID}`)
    await put("agent/service/register", { Name: name, Tags: [secret], Check: { TTL: "1h", Notes: secret } })
    await put("agent/check/register", { Name: name, TTL: "1h", Notes: secret, Status: "warning" })
    await put("catalog/deregister", { Node: name })
    await put("catalog/register", { Node: name, Address: "192.0.2.1", NodeMeta: { note: secret } })
  }

  /** Changes whenever one of the owner's objects does. */
  stateOf({ tenant, folder }: Owner): string {
    const { store } = this.fixture
    const sessions = store.sessions().filter((session) => (session.tenant ?? "default") === tenant)
    const prefixes = [kvKey(folder), ...(tenant === "default" ? ["registry/"] : [])]
    return JSON.stringify([sessions, prefixes.map((prefix) => store.lastChange(prefix))])
  }

  async token(spec: TokenSpec): Promise<string> {
    return (await this.fixture.node.cluster.createToken(spec)).token
  }

  /** Makes the node a limited one, as the server sees it; undefined undoes that. */
  async limit(tenants: string[] | undefined): Promise<void> {
    const { store } = this.fixture
    await store.transact({ operations: writeRecord("nodes", { ...readRecord(store, "nodes", SELF)!, tenants }) })
  }

  /** `as` is `socket`, a token, or empty for none. */
  async send(as: string, { method, target, body }: Sent, headers: Record<string, string> = {}) {
    const { socket, url } = this.fixture
    const response = await fetch(url + target, {
      method,
      body: body instanceof Uint8Array ? (body as BodyInit) : JSON.stringify(body),
      ...(as === "socket" ? { unix: socket, headers } : { headers: { "X-Consul-Token": as, ...headers } }),
    })
    const bytes = await response.bytes()
    const index = Number(response.headers.get("x-consul-index"))
    return { status: response.status, text: Buffer.from(bytes).toString(), bytes, index }
  }
}
