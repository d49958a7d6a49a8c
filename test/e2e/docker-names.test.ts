/** Names in Docker's containers on two hosts: the order of networks, replicas, aliases, links and restarts. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import type { EndpointView } from "../../src/model/endpoints/endpoint.ts"
import { addressesIn, ask, type AskOptions, probeServers, startResolver } from "../support/dns.ts"
import { type DockerHost, whyNoDocker } from "../support/docker-host.ts"
import { DOCKER_TEST_MS, type DockerLab, startDockerLab } from "../support/docker-lab.ts"
import { describeUnless } from "../support/needs.ts"
import { healthBecomes, serviceOf } from "../support/service-health.ts"
import { eventually, staysTrue, until, WAIT_TIMEOUT_MS } from "../support/wait.ts"

setDefaultTimeout(DOCKER_TEST_MS)

const RESOLVER = "127.0.0.11"
const KEPT_SOCKET = { port: 5_300 }
const ALIASES = [...Array.from({ length: 40 }, (_, at) => `site${at}`), "_db._tcp", `${"long.".repeat(40)}example`]
/** On the network `shared`, and those of `local` on the others. */
const FIRST = "10.65.10.11"
const SECOND = "10.65.10.12"
const LOCAL = { "a-bridge": "10.66.1.9", "z-bridge": "10.66.2.9", own: "10.66.3.9" }

describeUnless(whyNoDocker())("names in Docker's containers", () => {
  let lab: DockerLab
  let one: DockerHost
  let two: DockerHost
  /** The namespace of the container `client`, as its host and as this process see it. */
  let netns: string
  const resolve = async (name: string, options: AskOptions = {}) =>
    addressesIn(await ask(two.node.machine.file(netns), RESOLVER, name, "A", { timeoutMs: 10_000, ...options }))
  const becomes = (name: string, addresses: string[], options: AskOptions = {}) =>
    eventually(
      `${name} is ${addresses}`,
      async () => (await resolve(name, { timeoutMs: 1_000, ...options })).sort().join() === addresses.join(),
      WAIT_TIMEOUT_MS,
    )
  const probe = (name: string, waitMs: number) => probeServers(two.node.machine.file(netns), [RESOLVER], name, waitMs)
  const inClient = (line: string) => two.node.machine.run(`nsenter --net=${netns} ${line}`)

  beforeAll(async () => {
    lab = await startDockerLab()
    ;({ one, two } = lab)
    one.node.ovl("network create shared --subnet 10.65.10.0/24")
    one.node.ovl("network create own --subnet 10.66.3.0/24")
    for (const host of [one, two]) for (const name of ["shared", "own"]) await host.hasNetwork(name)
    two.docker("network create --subnet 10.66.1.0/24 a-bridge")
    two.docker("network create --subnet 10.66.2.0/24 z-bridge")
    const aliases = ["web", "db", ...ALIASES].map((alias) => `--network-alias ${alias}`).join(" ")
    one.run("first", `--network shared --ip ${FIRST} ${aliases}`)
    const check = "--health-cmd=/bin/true --health-interval 1s --health-retries 1"
    one.run("second", `--network shared --ip ${SECOND} --network-alias web ${check}`)
    two.run("local", `--network own --ip ${LOCAL.own} --network-alias db`)
    for (const network of ["a-bridge", "z-bridge"] as const)
      two.docker(`network connect --ip ${LOCAL[network]} --alias db ${network} local`)
    two.run("client", "--network shared --link first:database")
    netns = two.docker("inspect -f {{.NetworkSettings.SandboxKey}} client").replace("/var/run", "/run")
    await becomes("web", [FIRST, SECOND])
  })
  afterAll(() => lab?.close())

  test("every alias and link reaches the other host", async () => {
    for (const name of [...ALIASES, "database", "database.shared"])
      expect([name, await resolve(name)]).toEqual([name, [FIRST]])
  })

  test("replicas come first in turn", async () => {
    expect([(await resolve("web"))[0], (await resolve("web"))[0]].sort()).toEqual([FIRST, SECOND])
  })

  test("an unhealthy replica is left out, and keeps its own name", async () => {
    one.inside("second", "mv /bin/true /true")
    await becomes("web", [FIRST])
    expect(await resolve("second")).toEqual([SECOND])
    one.inside("second", "mv /true /bin/true")
    await becomes("web", [FIRST, SECOND])
    one.docker("rm -f second")
  })

  test("a container's label creates a service, which ends with it", async () => {
    one.run("labelled", "--network shared --label ovl.service.port=53/udp --label private=1")
    await healthBecomes(two.node, "labelled", "labelled passing")
    expect(two.node.endpoint("labelled").labels).toEqual({ "ovl.service.port": "53/udp", "ovl.service": "labelled" })
    one.docker("rm -f labelled")
    await healthBecomes(two.node, "labelled", undefined)
  })

  test("a service from labels outlasts a slow restart of its only container", async () => {
    one.run("single", "--network shared --stop-signal KILL --label ovl.service.port=53/udp")
    await healthBecomes(two.node, "single", "single passing")
    const { id } = serviceOf(two.node, "single")!
    one.docker("stop single")
    // The leader sweeps a second after the endpoint's removal.
    await staysTrue(() => serviceOf(two.node, "single")?.id === id, 1_500)
    one.docker("start single")
    await healthBecomes(two.node, "single", "single passing")
    const restarted = serviceOf(two.node, "single")!
    one.docker("rm -f single")
    expect(restarted.id).toBe(id)
  })

  test("a service from labels waits for the successor that Compose has created, until that runs", async () => {
    const options = "--network shared --stop-signal KILL --label ovl.service.port=53/udp"
    one.run("replaced", options)
    await healthBecomes(two.node, "replaced", "replaced passing")
    const temporary = `${one.docker("ps -q -f name=replaced")}_replaced`
    one.docker(`create --name ${temporary} ${options} --label ovl.service.name=renamed busybox sleep 3600`)
    one.docker("rm -f replaced")
    one.docker(`rename ${temporary} replaced`)
    await until(() => serviceOf(two.node, "replaced")?.members.length === 0)
    await staysTrue(() => serviceOf(two.node, "replaced")?.members.length === 0, 1_500)
    one.docker("start replaced")
    await healthBecomes(two.node, "replaced", undefined)
    one.docker("rm -f replaced")
  })

  test("two containers with one name keep their workload names when they start in the other order", async () => {
    const names = ["twin", `twin.${two.node.name}`]
    const hosts = [one, two]
    for (const [at, host] of hosts.entries()) {
      host.run("twin", "--network shared --stop-signal KILL")
      await host.endpoint(names[at]!)
    }
    const secondName = () =>
      two.node
        .get<EndpointView[]>("endpoints")
        .find(({ node, name, owner }) => node === two.node.name && names.includes(name) && owner?.id)?.name
    for (const host of hosts) host.docker("stop twin")
    two.docker("start twin")
    await until(() => secondName() !== undefined)
    const name = secondName()
    for (const host of hosts) host.docker("rm -f twin")
    expect(name).toBe(names[1]!)
  })

  test("`ovl detach` warns that Docker still lists the container", async () => {
    one.run("detached", "--network shared")
    await one.endpoint("detached")
    const { status, stderr } = one.node.try("detach detached")
    one.docker("rm -f detached")
    expect({ status, stderr }).toEqual({
      status: 0,
      stderr: expect.stringContaining("docker network disconnect shared detached"),
    })
  })

  test("the first network by name answers alone, whatever its driver", async () => {
    two.docker("network connect z-bridge client")
    await becomes("db.z-bridge", [LOCAL["z-bridge"]])
    expect(await resolve("db")).toEqual([FIRST])
    two.docker("network connect own client")
    expect(await resolve("db")).toEqual([LOCAL.own])
    two.docker("network connect a-bridge client")
    await becomes("db", [LOCAL["a-bridge"]])
    expect(await resolve("db.shared")).toEqual([FIRST])
  })

  test.each(["SIGTERM", "SIGKILL"] as const)(
    "queries are not refused after %s, and the order stays",
    async (signal) => {
      await two.node.stop(signal)
      const during = await probe("first", 300)
      await two.node.resume()
      expect(during).toEqual(["silence", "silence"])
      await becomes("database", [FIRST])
      expect(await resolve("db")).toEqual([LOCAL["a-bridge"]])
    },
  )

  test("a kept socket returns to ovl after the daemon was blocked for longer than its lease", async () => {
    two.node.daemon!.signal("SIGSTOP")
    try {
      await becomes("local", [LOCAL["a-bridge"]])
      expect(await resolve("local", KEPT_SOCKET)).toEqual([LOCAL["a-bridge"]])
    } finally {
      two.node.daemon!.signal("SIGCONT")
    }
    await becomes("first", [FIRST], KEPT_SOCKET)
  })

  test("while Docker's API does not answer, a bridge network still wins, and the host's resolver does not", async () => {
    const upstream = await startResolver(two.node.machine, lab.cluster.scratch, "127.0.0.1")
    await two.node.stop()
    two.node.machine.run("mv /run/docker.sock /run/hidden.sock")
    try {
      await two.node.resume()
      await becomes("first", [FIRST])
      expect(await resolve("db")).toEqual([LOCAL["a-bridge"]])
      expect([await resolve("first"), await resolve("printer")]).toEqual([[FIRST], ["192.0.2.77"]])
    } finally {
      two.node.machine.run("mv /run/hidden.sock /run/docker.sock")
      await upstream.close()
    }
    await becomes("database", [FIRST])
  })

  test("a deleted redirect is restored", async () => {
    inClient("nft delete table ip ovl_dns")
    await becomes("first", [FIRST])
  })

  test("an address of another host has its name, and then its name with the network", async () => {
    const reverse = `${FIRST.split(".").reverse().join(".")}.in-addr.arpa`
    const answer = await ask(two.node.machine.file(netns), RESOLVER, reverse, "PTR")
    expect(answer.match(/(?<= PTR )[^;]+/g)).toEqual(["first", "first.shared"])
  })

  test("a container's first command finds its plain address in /etc/hosts, where a disconnect leaves none", async () => {
    const ownLines = (text: string) => text.match(/^\S+(?=\s+box$)/gm)
    const first = two.docker("run --rm --network shared --ip 10.65.10.40 --hostname box busybox busybox cat /etc/hosts")
    two.run("box", "--network shared --ip 10.65.10.41 --hostname box")
    two.docker("network connect --ip 10.66.3.41 own box")
    const connected = two.inside("box", "cat /etc/hosts").stdout
    await two.endpoint("box.own")
    two.docker("network disconnect own box")
    const disconnected = two.inside("box", "cat /etc/hosts").stdout
    two.docker("rm -f box")
    expect({ first: ownLines(first), connected: ownLines(connected) }).toEqual({
      first: ["10.65.10.40"],
      connected: ["10.65.10.41", "10.66.3.41"],
    })
    // Older engines leave the line on a bridge network too.
    if (two.version() >= 28) expect(ownLines(disconnected)).toEqual(["10.65.10.41"])
  })

  test("a kept socket gets answers after its container has left its last ovl network", async () => {
    two.run("mover", "--network own")
    two.docker("network connect a-bridge mover")
    const own = two.node.machine.file(`/proc/${two.pidOf("mover")}/ns/net`)
    const lookUp = async () =>
      addressesIn(await ask(own, RESOLVER, "local.a-bridge", "A", { ...KEPT_SOCKET, timeoutMs: 1_000 }))
    await eventually("the name resolves", async () => (await lookUp()).length > 0, WAIT_TIMEOUT_MS)
    two.docker("network disconnect own mover")
    await eventually("the name resolves again", async () => (await lookUp()).length > 0, WAIT_TIMEOUT_MS)
    expect(await lookUp()).toEqual([LOCAL["a-bridge"]])
    two.docker("rm -f mover")
  })

  test("nothing stays in a container after its last ovl network, or after ovl down", async () => {
    const local = `nsenter -t ${two.pidOf("local")} -n nft list tables`
    expect(two.node.machine.run(local)).toContain("ovl_dns")
    two.docker("network disconnect own local")
    expect(two.node.machine.run(local)).not.toContain("ovl")
    await becomes("first", [FIRST], { port: KEPT_SOCKET.port + 1 })
    two.node.ovl("down")
    expect(await resolve("local", { port: KEPT_SOCKET.port + 1 })).toEqual([LOCAL["a-bridge"]])
    expect(inClient("nft list tables")).not.toContain("ovl")
    expect(await probe("local", 5_000)).toEqual(["answered", "answered"])
    // Without its driver, Docker would wait for it when it removes the container.
    await two.node.resume()
  })
})
