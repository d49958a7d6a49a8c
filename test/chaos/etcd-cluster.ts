/**
 * A cluster of etcd members (Debian package etcd-server): the store of ovl servers, or alone a correct store to test the
 * harness and its judges.
 */
import { join } from "node:path"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { etcdApi } from "./etcd-api.ts"
import { HttpConnection, NoResponse } from "../support/http-connection.ts"
import { MachineMember } from "./machine-member.ts"
import { eventually } from "../support/wait.ts"
import type { StoreApi } from "./store-api.ts"
import type { Member, ClusterUnderTest } from "./cluster-under-test.ts"

const CLIENT_PORT = 2379
const PEER_PORT = 2380
const STATUS_TIMEOUT_MS = 400
const DUMP_TIMEOUT_MS = 10_000
const SETTLE_TIMEOUT_MS = 60_000
const ALL_KEYS = { key: btoa("\0"), range_end: btoa("\0"), serializable: true }

interface Status {
  header: { member_id: string }
  leader?: string
}

class EtcdMember extends MachineMember {
  readonly connection = new HttpConnection(this.http)

  async status(): Promise<Status | null> {
    return (await this.ask("/v3/maintenance/status", {}, STATUS_TIMEOUT_MS)) as Status | null
  }

  async ask(target: string, body: object, timeoutMs: number): Promise<unknown> {
    try {
      const request = { method: "POST", target, body: JSON.stringify(body) }
      const answer = await this.connection.request(request, timeoutMs)
      return answer.status === 200 ? JSON.parse(answer.body) : null
    } catch (error) {
      if (error instanceof NoResponse) return null
      throw error
    }
  }
}

export class EtcdCluster implements ClusterUnderTest {
  readonly api: StoreApi = etcdApi
  readonly members: EtcdMember[]
  readonly #machines: TestCluster

  /** Closing it closes all of `machines`. */
  constructor(machines: TestCluster, nodes: readonly TestNode[] = machines.nodes) {
    this.#machines = machines
    const initial = nodes.map(({ name, address }) => `${name}=http://${address}:${PEER_PORT}`).join(",")
    this.members = nodes.map(({ machine, name, address }) => {
      const data = join(machines.scratch, name, "etcd")
      const httpAddress = { namespace: machine.netns, port: CLIENT_PORT }
      return new EtcdMember({
        machine,
        address,
        place: httpAddress,
        command: etcdCommand({ name, address, data, initial }),
      })
    })
  }

  static async start(members: number): Promise<EtcdCluster> {
    const nodes = Array.from({ length: members }, (_, index) => `etcd-${index + 1}`)
    const cluster = new EtcdCluster(await TestCluster.start({ nodes, start: false }))
    try {
      await cluster.startMembers()
      return cluster
    } catch (error) {
      await cluster.close()
      throw error
    }
  }

  async startMembers(): Promise<void> {
    await Promise.all(this.members.map((member) => member.start()))
    await this.settled()
  }

  /** For `--store`. */
  get url(): string {
    return `etcd://${this.members.map(({ address }) => `${address}:${CLIENT_PORT}`).join(",")}`
  }

  get httpNodes(): Member[] {
    return this.members
  }

  async leader(): Promise<Member | null> {
    const statuses = await Promise.all(this.members.map((member) => member.status()))
    const leaders = new Set(statuses.map((status) => status?.leader).filter((id) => id !== undefined && id !== "0"))
    return this.members[statuses.findIndex((status) => status !== null && leaders.has(status.header.member_id))] ?? null
  }

  async transfer(to: Member): Promise<void> {
    const target = this.members.find((member) => member === to)!
    const leader = await this.leader()
    const status = await target.status()
    if (leader === null || status === null) throw new Error("no leader, or the target does not answer")
    const from = this.members.find((member) => member === leader)!
    const body = { targetID: status.header.member_id }
    const done = await from.ask("/v3/maintenance/transfer-leadership", body, DUMP_TIMEOUT_MS)
    if (done === null) throw new Error("refused")
  }

  async replace(): Promise<void> {
    throw new Error("replace is not implemented for etcd")
  }

  async settled(): Promise<void> {
    await eventually(
      "all members of etcd agree on a leader",
      async () => {
        const statuses = await Promise.all(this.members.map((member) => member.status()))
        const leaders = new Set(statuses.map((status) => status?.leader ?? "0"))
        return leaders.size === 1 && !leaders.has("0")
      },
      SETTLE_TIMEOUT_MS,
    )
  }

  async dump(member: Member): Promise<string> {
    const found = await this.members.find((one) => one === member)!.ask("/v3/kv/range", ALL_KEYS, DUMP_TIMEOUT_MS)
    const { header, kvs = [] } = found as { header: { revision: string }; kvs?: object[] }
    return [`at ${header.revision}`, ...kvs.map((row) => JSON.stringify(row))].join("\n")
  }

  logs(): Map<string, string> {
    return new Map(this.members.map((member) => [member.name, member.log]))
  }

  async close(): Promise<void> {
    for (const member of this.members) member.connection.close()
    await this.#machines.close()
  }
}

function etcdCommand(member: { name: string; address: string; data: string; initial: string }): string[] {
  const { name, address, data, initial } = member
  const client = `http://${address}:${CLIENT_PORT}`
  const peer = `http://${address}:${PEER_PORT}`
  return [
    ...[
      process.env.OVL_TEST_ETCD ?? "etcd",
      "--name",
      name,
      "--data-dir",
      data,
      "--logger",
      "zap",
      "--log-level",
      "warn",
    ],
    ...["--listen-client-urls", `http://0.0.0.0:${CLIENT_PORT}`, "--advertise-client-urls", client],
    ...["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer],
    ...["--initial-cluster", initial, "--initial-cluster-state", "new"],
  ]
}
