/** A cluster with one of everything that its store can hold, and all that its nodes say of it. */
import { http } from "../support/servers.ts"
import type { TestCluster, TestNode } from "../support/cluster.ts"
import type { Release } from "./released.ts"

/** The cluster of the fixture: the last client is removed by `node rm`, the others are there when it stops. */
export const SERVERS = ["s1", "s2", "s3"]
export const CLIENT = "c1"
export const REMOVED = "removed"
/** The client's workload with a restart policy. */
export const LASTING = "lasting"

/** What the fixture's description file holds, beside what `readCluster` returns. */
export interface Fixture {
  cluster: ClusterData
  /** Tokens in full, by what they allow. */
  tokens: Record<"client" | "fiveUses" | "server", string>
  /** Sessions by name. */
  sessions: Record<"keeper" | "temporary", string>
}

export interface ClusterData {
  id: string
  networks: Row[]
  endpoints: Row[]
  nodes: Row[]
  tokens: Row[]
  servers: Row[]
  keys: Row[]
  sessions: Row[]
}

type Row = Record<string, unknown>

/** What says how a node is doing, not what the store holds. */
const CONDITION = new Set(["state", "leader", "version", "local", "path", "relay"])
/** By version and route: the fields that the version has added. An older node's answer lacks them. */
const ADDED_FIELDS: Record<string, Record<string, string[]>> = {}

function fieldsAddedAfter(release: Release, target: string): string[] {
  const route = target.split(/[/?]/, 4).join("/")
  return Object.entries(ADDED_FIELDS)
    .filter(([version]) => Bun.semver.order(version, release) > 0)
    .flatMap(([, routes]) => routes[route] ?? [])
}

/** Everything that the cluster keeps, as this node says it by itself. `release` is that of `readStored`. */
export async function readCluster(node: TestNode, release?: Release): Promise<ClusterData> {
  const ask = (target: string) => readStored(node, target, { release })
  const rows = async (target: string) => (await ask(target)) as Row[]
  const [status, raft] = (await Promise.all([ask("/api/v1/status"), ask("/api/v1/raft")])) as [
    { cluster: { id: string } },
    { servers: Row[] },
  ]
  return {
    id: status.cluster.id,
    networks: await rows("/api/v1/networks"),
    endpoints: await rows("/api/v1/endpoints"),
    nodes: await rows("/api/v1/nodes"),
    tokens: await rows("/api/v1/tokens"),
    servers: raft.servers.map(({ id, name, address }) => ({ id, name, address })),
    keys: await rows("/v1/kv/?recurse"),
    sessions: await rows("/v1/session/list"),
  }
}

interface ReadOptions {
  /** Leaves out the fields that came after this release, so that its nodes can be compared with those of this build. */
  release?: Release
  ignored?: readonly string[]
}

/** The response to a GET, without the fields of CONDITION and those that are `ignored`. */
export async function readStored(node: TestNode, target: string, options: ReadOptions): Promise<unknown> {
  const { release, ignored = [] } = options
  const text = await http(node, "GET", target)
  if (text === null) throw new Error(`${node.name}: GET ${target} failed`)
  const newer = release ? fieldsAddedAfter(release, target) : []
  const withoutCondition = (name: string, field: unknown) =>
    CONDITION.has(name) || ignored.includes(name) || newer.includes(name) ? undefined : field
  // Flags have 64 bits, more than a number holds.
  return JSON.parse(text.replace(/"Flags":(\d+)/g, '"Flags":"$1"'), withoutCondition)
}

const NETWORKS = [
  "plain --subnet 10.65.10.0/24",
  "twin --subnet 10.65.10.0/24",
  "full --subnet 10.66.0.0/24 --subnet 10.66.1.0/24 --subnet fd00:66::/64 --gateway 10.66.0.254 --gateway fd00:66::fe --ip-range 10.66.0.128/25 --vni 4242 --mtu 1400 --label team=Żółć --label empty=",
  "closed --internal --subnet 10.67.0.0/24",
  "open --multicast --allow-spoof --subnet 10.68.0.0/24",
  "six --subnet fd00:69::/64",
]

const WORKLOADS = [
  "--name web --network plain,full --ip 10.65.10.10 --mac 02:42:0a:0b:0c:0d -p 8080:80 -p 127.0.0.1:5353:53/udp -- sleep 1000",
  "--name twin-web --network twin --ip 10.65.10.10",
  "--name v6 --network six --ip fd00:69::99",
  "--name both --network full --ip 10.66.0.200 --ip6 fd00:66::200",
]

export function writeNetworks(node: TestNode): void {
  for (const network of NETWORKS) node.ovl(`network create ${network}`)
  node.ovl("network create dropped")
  node.ovl("network rm dropped")
}

export function writeEndpoints(node: TestNode): void {
  for (const workload of WORKLOADS) node.ovl(`run -d ${workload}`)
  node.ovl("network connect closed web")
  node.machine.run("ip netns add other")
  node.ovl("attach --network open --netns other --name attached --ifname lan0")
}

/** What 0.1.0 lacks: a secure network, and a workload that is stored to come back, with further names. */
export function writeLastingWorkload(node: TestNode): void {
  node.ovl("network create vault --secure --subnet 10.70.0.0/24")
  const options = "--restart always --ip 10.70.0.70 --alias further --add-host far:192.0.2.7 -e KEPT=yes -p 8443:443"
  node.ovl(`run -d --network vault --name ${LASTING} ${options} -- sleep 100000`)
  node.ovl(`network connect twin ${LASTING}`)
}

/** Keys of every shape, and locks held by the sessions that it returns. */
export async function writeKeys(node: TestNode): Promise<Fixture["sessions"]> {
  const everyByte = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte))
  const values: [key: string, flags: bigint, value: Uint8Array][] = [
    ["config/port", 0n, Buffer.from("8080")],
    ["config/bytes", 42n, everyByte],
    ["config/empty", (1n << 64n) - 1n, Buffer.alloc(0)],
    ["config/", 0n, Buffer.from("a folder's own key")],
    ["config/Łódź/with blank", 0n, Buffer.from("Zürich – Ω")],
    ["config/a%2Fb+c", 0n, Buffer.from("signs")],
    ["config/long", 0n, Buffer.alloc(65_536, "0123456789abcdef")],
  ]
  for (let at = 0; at < 200; at++) values.push([`many/${at}`, BigInt(at), Buffer.from(`value ${at}`)])
  const rows = values.map(
    ([key, flags, value]) =>
      `{"key":${JSON.stringify(key)},"flags":${flags},"value":"${Buffer.from(value).toString("base64")}"}`,
  )
  node.ovl("kv import -", { input: `[${rows.join(",")}]` })
  const session = async (options: object) =>
    (JSON.parse((await http(node, "PUT", "/v1/session/create", JSON.stringify(options)))!) as { ID: string }).ID
  const keeper = await session({ Name: "keeper", LockDelay: "5s", TTL: "3600s" })
  const temporary = await session({ Name: "temporary", Behavior: "delete", NodeChecks: [] })
  await http(node, "PUT", `/v1/kv/locks/kept?acquire=${keeper}`, "s1")
  await http(node, "PUT", `/v1/kv/locks/temporary?acquire=${temporary}`, "s1")
  return { keeper, temporary }
}

export function createTokens(node: TestNode): Fixture["tokens"] {
  const create = (options: string) => node.ovl(`token create --ttl 87600h ${options}`)
  return { client: create(""), fiveUses: create("--uses 5"), server: create("--role server") }
}

export function nodesOf(cluster: TestCluster, names: readonly string[]): TestNode[] {
  return names.map((name) => cluster.node(name))
}
