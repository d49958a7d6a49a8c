/**
 * Ordinary use of a cluster. Each activity removes what it creates and never uses a name twice, so that anything that
 * is kept by name shows as growth.
 */
import { strict as assert } from "node:assert"
import { FORMER_ENDPOINTS_MAX } from "../../src/cluster/endpoints/former-endpoints.ts"
import { FORMER_VIPS_MAX } from "../../src/cluster/services/vips.ts"
import { RAFT_LOG_MAX_ENTRIES } from "../../src/store/limits.ts"
import type { TestNode } from "../support/cluster.ts"
import { allVote } from "../support/servers.ts"
import { eventually } from "../support/wait.ts"
import { allowClient, runContainer, useClient, useRegistry, useRoute, useService, useTenant } from "./application.ts"
import type { SoakCluster } from "./cluster.ts"
import { call, send, TIMEOUT_MS } from "./requests.ts"

interface Activity {
  name: string
  everyRounds: number
  /** `turn` counts the runs of this activity. Throws if the cluster misbehaves. */
  run(cluster: SoakCluster, turn: number): Promise<void> | void
}

const FILL_WRITERS = 32
const FILL_TOMBSTONES = 65_536
const FILL_CLUSTER_STATE_CHANGES = 4_096
const KEYS_PER_TRANSACTION = 64
/** The filling keys are longer than those of the activities, or the tombstones would grow as they are replaced. */
const FILL_KEY_BYTES = 128
const FILL_VALUE = "x".repeat(600)

/** The periods are prime, so that the activities meet in every combination. */
export const ACTIVITIES: Activity[] = [
  { name: "keys", everyRounds: 1, run: onNextNode(watchKey) },
  { name: "leases", everyRounds: 1, run: onNextNode(lockKey) },
  { name: "attach", everyRounds: 2, run: onNextNode((node, turn) => attach(node, "steady", `ns-${turn}`)) },
  { name: "monitoring", everyRounds: 3, run: onNextNode(monitor) },
  { name: "registry", everyRounds: 5, run: onNextNode(useRegistry) },
  { name: "network", everyRounds: 7, run: onNextNode(useNetwork) },
  { name: "rules", everyRounds: 11, run: onNextNode(allowClient) },
  { name: "service", everyRounds: 13, run: useService },
  { name: "workload", everyRounds: 17, run: onNextNode(runWorkload) },
  { name: "route", everyRounds: 19, run: useRoute },
  { name: "tenant", everyRounds: 23, run: onNextNode(useTenant) },
  { name: "container", everyRounds: 29, run: runContainer },
  { name: "wireguard", everyRounds: 31, run: useClient },
  { name: "token", everyRounds: 61, run: onNextNode(createToken) },
  { name: "restart", everyRounds: 101, run: restartServer },
  { name: "labs", everyRounds: 293, run: useTwoLabs },
]

/**
 * Fills the Raft log, the tombstones, and the histories of keys, cluster state and services, which grow up to limits by
 * design.
 */
export async function fillHistories({ servers }: SoakCluster): Promise<void> {
  await repeat(FILL_TOMBSTONES / KEYS_PER_TRANSACTION, FILL_WRITERS, async (turn) => {
    const keys = Array.from({ length: KEYS_PER_TRANSACTION }, (_, at) =>
      `fill/${turn}/${at}-`.padEnd(FILL_KEY_BYTES, "x"),
    )
    const sets = keys.map((Key) => ({ KV: { Verb: "set", Key } }))
    await call(servers[0]!, "PUT", "/v1/txn", sets)
    // A key that is set and deleted in one transaction leaves no tombstone.
    await call(servers[0]!, "DELETE", `/v1/kv/fill/${turn}/?recurse`)
  })
  await repeat(RAFT_LOG_MAX_ENTRIES, FILL_WRITERS, () => call(servers[0]!, "PUT", "/v1/kv/fill", FILL_VALUE))
  // The cluster creates networks one at a time.
  await repeat(FILL_CLUSTER_STATE_CHANGES / 2, 1, async (turn) => {
    // The network may exist from an attempt whose answer was lost.
    await call(servers[0]!, "POST", "/api/v1/networks", { name: `fill-${turn}` }).catch(() => {})
    await call(servers[0]!, "DELETE", `/api/v1/networks/fill-${turn}`)
  })
  await repeat(FORMER_VIPS_MAX, 1, async (turn) => {
    const service = { name: `fill-${turn}`, network: "steady", ports: ["80"] }
    await call(servers[0]!, "POST", "/api/v1/services", service).catch(() => {})
    await call(servers[0]!, "DELETE", `/api/v1/services/fill-${turn}`)
  })
}

/**
 * Fills the lists of removed workloads and released addresses of the lasting networks. Each removal writes these lists
 * to the Raft log, so the log's size is steady only when all its entries are newer than the full lists.
 */
export function fillFormerWorkloads({ servers }: SoakCluster): void {
  for (let turn = 0; turn < FORMER_ENDPOINTS_MAX; turn++) {
    const name = `former-${turn}`
    servers[0]!.ovl(`run -d --network steady,shop --name ${name}`)
    servers[0]!.ovl(`rm --force ${name}`)
  }
}

async function repeat(times: number, writers: number, write: (turn: number) => Promise<unknown>): Promise<void> {
  let turn = 0
  const writer = async () => {
    while (turn < times) {
      const own = turn++
      // On a busy machine, this burst can cause an election.
      await eventually(
        "a write succeeds",
        () =>
          write(own).then(
            () => true,
            () => false,
          ),
        TIMEOUT_MS,
      )
    }
  }
  await Promise.all(Array.from({ length: writers }, writer))
}

function onNextNode(run: (node: TestNode, turn: number) => Promise<void> | void): Activity["run"] {
  return ({ nodes }, turn) => run(nodes[turn % nodes.length]!, turn)
}

async function watchKey(node: TestNode, turn: number): Promise<void> {
  const key = `/v1/kv/soak/${turn}`
  await call(node, "PUT", key, 1)
  const [{ ModifyIndex }] = JSON.parse(await call(node, "GET", key))
  const [seen] = await Promise.all([call(node, "GET", `${key}?raw&index=${ModifyIndex}`), call(node, "PUT", key, 2)])
  assert.equal(seen, "2")
  await call(node, "DELETE", key)
}

/** Every third session is left to expire. */
async function lockKey(node: TestNode, turn: number): Promise<void> {
  const { ID } = JSON.parse(await call(node, "PUT", "/v1/session/create", { TTL: "10s", Behavior: "delete" }))
  assert.equal(JSON.parse(await call(node, "PUT", `/v1/kv/locks/${turn}?acquire=${ID}`)), true)
  await call(node, "PUT", `/v1/session/renew/${ID}`)
  if (turn % 3 !== 0) await call(node, "PUT", `/v1/session/destroy/${ID}`)
}

async function attach(node: TestNode, network: string, name: string): Promise<void> {
  node.machine.run(`ip netns add ${name}`)
  try {
    await call(node, "POST", "/api/v1/endpoints", { network, name, netns: `/run/netns/${name}` })
    await call(node, "DELETE", `/api/v1/endpoints/${name}`)
  } finally {
    node.machine.run(`ip netns del ${name}`)
  }
}

/** Reads metrics and status, and abandons a stream of events and a blocking query. */
async function monitor(node: TestNode, turn: number): Promise<void> {
  const abort = new AbortController()
  const targets = ["/api/v1/events?follow=true", `/v1/kv/never/${turn}?index=${node.status().cluster.index}`]
  const abandoned = Promise.allSettled(targets.map((target) => send(node, target, { signal: abort.signal })))
  await call(node, "GET", "/metrics").finally(() => abort.abort())
  await abandoned
}

async function useNetwork(node: TestNode, turn: number): Promise<void> {
  const name = `net-${turn}`
  await call(node, "POST", "/api/v1/networks", { name })
  await attach(node, name, `in-${name}`)
  await call(node, "DELETE", `/api/v1/networks/${name}`)
}

function runWorkload(node: TestNode, turn: number): void {
  const name = `job-${turn}`
  node.ovl(`run -d --network steady --name ${name} --restart always -p ${10_000 + (turn % 10_000)}:80 -- sleep 600`)
  try {
    node.exec(name, "ping -c1 -W20 on-s3")
  } finally {
    node.ovl(`rm --force ${name}`)
  }
}

function createToken(node: TestNode): void {
  node.ovl("token create --ttl 1m")
}

async function restartServer({ restarted, servers }: SoakCluster, turn: number): Promise<void> {
  await restarted.stop(turn % 2 === 0 ? "SIGTERM" : "SIGKILL")
  await restarted.resume()
  await allVote(servers)
}

function useTwoLabs({ labHost }: SoakCluster): void {
  for (const verb of ["up", "verify", "down"])
    for (const name of ["first", "second"]) labHost.ovl(`lab ${verb} --name ${name}`, { timeoutMs: TIMEOUT_MS })
}
