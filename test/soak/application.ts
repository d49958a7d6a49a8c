/**
 * An application that runs through the whole soak, and the activities around it. Its closed network `shop` has the service
 * `web`, with a member on each node and a published port, which the workload `user` calls all the time.
 */
import { strict as assert } from "node:assert"
import { OUTSIDE, type TestNode } from "../support/cluster.ts"
import { PAGE } from "../support/docker-host.ts"
import { eventually } from "../support/wait.ts"
import { WireguardDevice } from "../support/wireguard-device.ts"
import type { SoakCluster } from "./cluster.ts"
import { call, TIMEOUT_MS } from "./requests.ts"

const WEB_SERVER = "busybox httpd -f -p 80 -h /etc"
const FETCH = "curl -fsS -m 20 -o /dev/null"
const FIRST_PORT = 20_000
const PORTS = 10_000

export async function startApplication({ nodes, docker }: SoakCluster): Promise<void> {
  const [first] = nodes as [TestNode]
  first.ovl("network create shop --subnet 10.65.20.0/24 --closed")
  first.ovl("service create web --network shop --port 80 --select label:app=web --check http:/passwd -p 8080:80")
  for (const from of ["user", `${OUTSIDE}/32`]) first.ovl(`rule add shop --from ${from} --to web --port 80`)
  for (const node of nodes) node.ovl(`run -d --network shop --name web-${node.name} --label app=web -- ${WEB_SERVER}`)
  const calls = `while sleep 1; do ${FETCH} http://web/passwd 2>/dev/null; done`
  first.ovl(["run", "-d", "--network", "shop", "--name", "user", "--", "sh", "-c", calls])
  await docker.start()
  docker.importImage()
  await docker.hasNetwork("steady")
}

/** A new client is refused, gets a rule, and is allowed. The flows show both. */
export async function allowClient(node: TestNode, turn: number): Promise<void> {
  const name = `client-${turn}`
  node.ovl(`run -d --network shop --name ${name}`)
  try {
    const hasFlow = (verdict: string) => new RegExp(`^${name} .* ${verdict} `, "m").test(node.try("flows shop").stdout)
    const isRefused = async () => node.try(`exec ${name} curl -s -m 0.3 http://web/`).status !== 0 && hasFlow("refused")
    await eventually(`${name} is refused`, isRefused, TIMEOUT_MS)
    const rule = node.ovl(`rule add shop --from ${name} --to web --port 80`)
    node.exec(name, `${FETCH} http://web/passwd`)
    await eventually(`the flows show ${name}`, async () => hasFlow("allowed"), TIMEOUT_MS)
    node.ovl(`rule rm ${rule}`)
  } finally {
    node.ovl(`rm --force ${name}`)
  }
}

/** A new service is called from another node and from outside, and its member is drained. */
export function useService({ nodes, outside }: SoakCluster, turn: number): void {
  const node = nodes[turn % nodes.length]!
  const other = nodes[(turn + 1) % nodes.length]!
  const name = `api-${turn}`
  const member = `member-${turn}`
  const port = FIRST_PORT + (turn % PORTS)
  node.ovl(`service create ${name} --network steady --port 80 --select ${member} --interval 200ms -p ${port}:80`)
  try {
    node.ovl(`run -d --network steady --name ${member} -- ${WEB_SERVER}`)
    other.ovl(`wait --for service=${name}`)
    other.exec(`on-${other.name}`, `${FETCH} http://${name}/passwd`)
    for (const each of [port, 8080]) outside.run(`${FETCH} http://${other.address}:${each}/passwd`)
    node.ovl(`service drain ${name} ${member}`)
  } finally {
    node.ovl(`service rm ${name}`)
    node.ovl(`rm --force ${member}`)
  }
}

export function useRoute({ nodes }: SoakCluster, turn: number): void {
  const node = nodes[turn % nodes.length]!
  const router = nodes[(turn + 1) % nodes.length]!
  const from = `on-${node.name}`
  const route = node.ovl(`route add steady --to ${OUTSIDE} --from ${from} --node ${router.name}`)
  try {
    assert.match(node.exec(from, `ip route get ${OUTSIDE}`), / table 4790 /)
    node.exec(from, `ping -c1 -w20 ${OUTSIDE}`)
  } finally {
    node.ovl(`route rm ${route}`)
  }
}

/** The outside host is the device of a WireGuard client. */
export function useClient({ nodes, outside }: SoakCluster, turn: number): void {
  const node = nodes[turn % nodes.length]!
  const name = `phone-${turn}`
  const device = new WireguardDevice(outside, OUTSIDE)
  device.up(node.ovl(`attach --network steady --wireguard ${name}`).replace(/^DNS.*\n/m, ""))
  try {
    outside.run(`ping -c1 -w20 ${node.endpoint("on-s1").ip!.split("/")[0]}`)
  } finally {
    node.ovl(`detach ${name}`)
    device.down()
  }
}

/** A tenant gets a network, a workload, a key and a token, and is removed with them. */
export function useTenant(node: TestNode, turn: number): void {
  const tenant = `team-${turn}`
  node.ovl(`tenant create ${tenant}`)
  try {
    node.ovl(`network create own --tenant ${tenant}`)
    node.ovl(`run -d --network own --name job --tenant ${tenant} -- sleep 600`)
    node.ovl(`kv put tenants/${tenant}/key value`)
    node.ovl(`token create --access write --tenant ${tenant}`)
  } finally {
    node.ovl(`tenant rm ${tenant} --force`)
  }
}

/** An instance is registered by Consul's API, passes its check, and is removed. */
export async function useRegistry(node: TestNode, turn: number): Promise<void> {
  const name = `instance-${turn}`
  await call(node, "PUT", "/v1/agent/service/register", { Name: name, Port: 80, Check: { TTL: "60s" } })
  try {
    await call(node, "PUT", `/v1/agent/check/pass/service:${name}`)
    const passing = async () => JSON.parse(await call(node, "GET", `/v1/health/service/${name}?passing`)).length === 1
    await eventually(`${name} passes`, passing, TIMEOUT_MS)
  } finally {
    await call(node, "PUT", `/v1/agent/service/deregister/${name}`)
  }
}

/** A container is called by name from another node. */
export function runContainer({ docker, servers }: SoakCluster, turn: number): void {
  const name = `container-${turn}`
  docker.docker(`run -d --stop-signal KILL --name ${name} --network steady busybox httpd -f -h /`)
  try {
    servers[0]!.ovl(`wait --for endpoint=${name}`)
    assert.equal(servers[0]!.exec("on-s1", `curl -fsS -m 20 --retry 5 --retry-connrefused http://${name}/`), PAGE)
  } finally {
    docker.docker(`rm --force ${name}`)
  }
}
