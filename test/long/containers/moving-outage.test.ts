/**
 * `make test SUITE=containers`: each way of moving a stack ends with a stack that answers. The tests print the outages
 * of "Moving a stack" in docs/benchmarks.md.
 */
import { afterAll, afterEach, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { loadavg } from "node:os"
import { join } from "node:path"
import { bareIp } from "../../../src/model/addresses/ip.ts"
import { DEBIAN_COMPOSE, useCompose } from "../../support/compose.ts"
import { type DockerHost, engineVersion, whyNoDockerIptables } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS, type DockerLab, startDockerLab } from "../../support/docker-lab.ts"
import { allowSwarm, createAppImage } from "../../support/moving.ts"
import { describeUnless, NOT_ROOT, notInstalled, testUnless } from "../../support/needs.ts"
import { importPublicImages } from "../../support/public-images.ts"
import { median } from "../../support/statistics.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(2 * DOCKER_TEST_MS)
const ROUNDS = Number(process.env.OVL_TEST_ROUNDS ?? 1)
const INTERVAL_MS = 50
/** Starts a request in each interval, whether or not the earlier ones have ended, and prints the outcome of each. */
const CLIENT = `
import socket, threading, time
def request():
    try:
        with socket.create_connection(("127.0.0.1", 8080), 2) as server:
            server.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
            is_right = server.makefile().read().endswith("price 42\\n")
    except OSError:
        is_right = False
    print("ok\\n" if is_right else "failed\\n", end="", flush=True)
due = time.monotonic()
while True:
    threading.Thread(target=request).start()
    due += ${INTERVAL_MS / 1000}
    time.sleep(max(0, due - time.monotonic()))
`
/** The client ends after this many answers in a row, which take longer than the timeout of a request. */
const RECOVERED = "ok\n".repeat(50)
const OVL = { driver: "ovl", ipam: { driver: "ovl" } }
const EXTERNAL = { external: true, name: "shop" }

describeUnless(NOT_ROOT, notInstalled("curl", "python3"))("the outage of a move", () => {
  let lab: DockerLab
  let one: DockerHost
  let two: DockerHost

  beforeAll(async () => {
    lab = await startDockerLab()
    ;({ one, two } = lab)
    useCompose(lab, DEBIAN_COMPOSE)
    importPublicImages("docker", lab.cluster.nodes)
    for (const host of [one, two]) createAppImage(host)
    one.node.ovl("network create shop")
    for (const host of [one, two]) await host.hasNetwork("shop")
  })
  afterEach(removeStack)
  afterAll(() => lab?.close())

  function removeStack(): void {
    for (const host of [one, two]) host.removeContainers()
    one.succeeds("network rm shop_default")
  }

  function compose(network: object, line: string): void {
    const file = join(lab.cluster.scratch, "shop.json")
    const services = {
      app: { image: "shop-app", ports: ["8080:80"], depends_on: ["db"] },
      db: { image: "redis", volumes: ["data:/data"] },
    }
    writeFileSync(
      file,
      JSON.stringify({ name: "shop", services, networks: { default: network }, volumes: { data: {} } }),
    )
    one.docker(`compose -f ${file} ${line}`)
  }

  async function storePrice(container: string): Promise<void> {
    await until(() => one.succeeds(`exec ${container} redis-cli set price 42`), "the database answers")
    one.docker(`exec ${container} redis-cli save`)
  }

  /** Returns the time for which requests to the host's port 8080 have failed because of `move`, in ms. */
  async function outageOf({ node: { machine } }: DockerHost, move: () => void): Promise<number> {
    await until(() => machine.try("curl -s -m 5 127.0.0.1:8080").stdout === "price 42\n", "the stack answers")
    const client = machine.start(["python3", "-c", CLIENT])
    try {
      await client.waitForOutput(/ok/)
      move()
      await client.readPendingOutput()
      const before = client.stdout.length
      await until(() => client.stdout.slice(before).endsWith(RECOVERED), "the stack answers again")
      return client.stdout.split("\n").filter((line) => line === "failed").length * INTERVAL_MS
    } finally {
      client.signal("SIGKILL")
    }
  }

  async function measure(way: string, round: () => Promise<number>): Promise<void> {
    const outages: number[] = []
    for (let count = 0; count < ROUNDS; count++) {
      removeStack()
      outages.push(await round())
    }
    const figures = `${median(outages)} ms (${Math.min(...outages)} to ${Math.max(...outages)})`
    console.log(`${way}: ${figures}; Docker ${engineVersion()}, load ${loadavg()[0]!.toFixed(1)}`)
  }

  function connect(): void {
    for (const service of ["app", "db"]) one.docker(`network connect --alias ${service} shop shop-${service}-1`)
  }

  const WAYS: [way: string, networks: string, move: () => void][] = [
    ["a restart on the bridge", "shop_default bridge", () => compose({}, "up -d --force-recreate")],
    ["connecting", "shop ovl,shop_default bridge", connect],
    [
      "connecting, then one service after the other",
      "shop ovl",
      () => {
        connect()
        for (const service of ["db", "app"]) compose(EXTERNAL, `up -d --force-recreate --no-deps ${service}`)
      },
    ],
    ["another network, all services at once", "shop ovl", () => compose(EXTERNAL, "up -d --force-recreate")],
    ["another driver", "shop_default ovl", () => compose(OVL, "up -d --force-recreate")],
  ]

  test.each(WAYS)("%s", (way, networks, move) =>
    measure(way, async () => {
      compose({}, "up -d")
      await storePrice("shop-db-1")
      const outage = await outageOf(one, move)
      const { NetworkSettings } = one.get<{ NetworkSettings: { Networks: object } }>("/containers/shop-app-1/json")!
      const withDriver = (name: string) => `${name} ${one.get<{ Driver: string }>(`/networks/${name}`)!.Driver}`
      expect(Object.keys(NetworkSettings.Networks).sort().map(withDriver).join()).toBe(networks)
      return outage
    }),
  )

  testUnless(whyNoDockerIptables())("from a swarm's overlay, and back", async () => {
    for (const host of [one, two]) allowSwarm(host)
    one.docker(`swarm init --advertise-addr ${one.node.address}`)
    two.docker(`swarm join --token ${one.docker("swarm join-token -q worker")} ${one.node.address}`)
    one.docker("network create -d overlay --attachable --subnet 10.90.0.0/24 old")
    const containers = [
      [one, "db", "-v data:/data redis"],
      [two, "app", "-p 8080:80 shop-app"],
    ] as const
    function moveTo(network: string): void {
      for (const [host, name] of containers.toReversed()) host.docker(`network connect ${network} ${name}`)
      for (const [host, name, rest] of containers) {
        host.docker(`stop ${name}`)
        host.docker(`rm ${name}`)
        host.docker(`run -d --name ${name} --network ${network} ${rest}`)
      }
    }
    await measure("from a swarm's overlay", async () => {
      for (const [host, name, rest] of containers) host.docker(`run -d --name ${name} --network old ${rest}`)
      await storePrice("db")
      return outageOf(two, () => moveTo("shop"))
    })
    expect(two.resolves("app", "db")).toEqual([bareIp((await one.endpoint("db")).ip!)])
    await outageOf(two, () => moveTo("old"))
    expect(two.resolves("app", "db")).toEqual([expect.stringMatching(/^10\.90\./)])
  })
})
