/** A plain network takes the name of a secure one. Nothing joins it by itself, and the hints work as printed. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { mkdirSync, renameSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { until } from "../support/wait.ts"
import { describeAsRoot } from "../support/needs.ts"
import { reboot } from "../support/reboot.ts"
import { SECRET, UnderlayTap } from "../support/tunnel.ts"

const SUBNET = "--subnet 10.65.10.0/24"
const PING = `ping -i 0.05 -p ${Buffer.from(SECRET).toString("hex")} 10.65.10.9`

describeAsRoot("a secure network that is replaced", () => {
  let cluster: TestCluster
  let tap: UnderlayTap
  let node: TestNode

  const held = () => node.status().problems.filter(({ code }) => code === "network_not_secure")
  const heldNames = () => held().map(({ message }) => message.split(" ")[1])
  const joined = () => node.network("vault").endpoints.map(({ name }) => name)
  const workload = (name: string) => node.json<WorkloadView[]>("ps").find((each) => each.name === name)!
  const followHint = (name: string) =>
    node.ovl(/`ovl (.*)`/.exec(held().find(({ message }) => message.includes(` ${name} `))!.hint)![1]!)
  const replace = (options = "") => {
    node.ovl("network rm --force vault")
    node.ovl(`network create vault ${SUBNET} ${options}`)
  }

  /** Starts a container as Podman does by CNI, in a new namespace. */
  function startContainer(id: string, name: string) {
    const netns = `c${crypto.randomUUID().slice(0, 8)}`
    const config = JSON.stringify({ cniVersion: "1.0.0", name: "vault", type: "ovl" })
    const call = `CNI_COMMAND=ADD CNI_CONTAINERID=${id} CNI_NETNS=/run/netns/${netns} CNI_IFNAME=eth0 CNI_PATH=/`
    const plugin = `${call} CNI_ARGS=K8S_POD_NAME=${name} ${node.program.join(" ")}`
    return node.machine.try(["sh", "-c", `ip netns add ${netns}; echo '${config}' | ${plugin}`])
  }

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"] })
    node = cluster.node("n1")
    tap = await UnderlayTap.start(cluster)
    node.ovl(`network create vault --secure ${SUBNET}`)
    node.ovl("network create open")
    const run = (options: string) =>
      node.ovl([
        ...`run -d --restart always ${options} -- sh -c`.split(" "),
        `while :; do ${PING}; echo failed; sleep 0.1; done`,
      ])
    run("--name only --network vault --ip 10.65.10.77 --alias db -p 8080:80")
    run("--name both --network vault,open")
    node.ovl("run -d --restart always --name added --network open")
    node.ovl("network connect vault added")
    expect(startContainer("first", "box").status).toBe(0)
  })
  afterAll(() => cluster.close())

  test("by a secure one: a container joins it", () => {
    replace("--secure")
    expect(startContainer("first", "box").status).toBe(0)
    expect(held()).toEqual([])
  })

  test("by a plain one: workloads stay disconnected after a reboot, and send nothing by their default route", async () => {
    replace()
    await reboot(node)
    await node.resume()
    await until(() => workload("only").reason !== null && workload("both").pid !== null, "they are restored")
    expect(workload("only").reason).toContain("no longer secure")
    expect(heldNames().sort()).toEqual(["added", "both", "only"])
    expect(joined()).toEqual([])
    expect(node.try(`exec both ${PING} -c1 -W1`).stderr).toContain("No route to host")
    expect(await tap.contains(SECRET)).toBe(false)
  })

  test("a container is refused by its id and by its name, and another one is not", () => {
    for (const [id, name] of [
      ["first", "renamed"],
      ["second", "box"],
    ] as const)
      expect(startContainer(id, name)).toMatchObject({ status: 1, stdout: expect.stringContaining("no longer secure") })
    expect(heldNames()).toContain("box")
    expect(startContainer("third", "other").status).toBe(0)
  })

  test("the hints connect them, a workload with its address, aliases and ports", async () => {
    for (const name of ["only", "both", "box"]) followHint(name)
    node.ovl("network disconnect vault added")
    expect(startContainer("second", "box").status).toBe(0)
    await until(() => workload("only").pid !== null, "its command starts")
    expect(node.endpoint("only")).toMatchObject({ ip: "10.65.10.77/24", aliases: ["db"], ports: [{ hostPort: 8080 }] })
    expect(joined().sort()).toEqual(["both", "box", "only", "other"])
    expect(held()).toEqual([])
  })

  test("a workload joins it after a reboot, and leaves another network the interface name that it has taken", async () => {
    replace("--secure")
    node.ovl("run -d --restart always --name renamed --network open,vault")
    const { ifname } = node.endpoint("renamed.vault")
    node.ovl("network create later")
    node.ovl("network rm --force vault")
    node.ovl("network connect later renamed")
    expect(node.endpoint("renamed.later").ifname).toBe(ifname)
    node.ovl("network rm --force later")
    node.ovl("network create later")
    node.ovl(`network create vault ${SUBNET} --secure`)
    await reboot(node)
    await node.resume()
    await until(() => node.network("later").endpoints.length === 1, "it has joined its last network")
    await until(() => joined().includes("renamed.vault"), "it has joined the secure network")
    expect(node.endpoint("renamed.later").ifname).toBe(ifname)
    node.ovl("rm --force renamed")
  })

  test("a container stays off the plain network of another cluster", async () => {
    replace("--secure")
    expect(startContainer("second", "box").status).toBe(0)
    node.ovl("down --all")
    await node.serve()
    node.ovl("network create vault")
    expect(startContainer("second", "box").stdout).toContain("no longer secure")
  })

  test("a container is known by its own name, although another endpoint had that name", () => {
    replace("--secure")
    node.ovl("run -d --network vault --name twin")
    expect(startContainer("twin-1", "twin").status).toBe(0)
    replace()
    expect(startContainer("twin-2", "twin").stdout).toContain("no longer secure")
    node.ovl("rm --force twin")
  })

  test("a container whose mark cannot be saved does not start", () => {
    replace("--secure")
    const marks = join(node.dataDir, "secure-containers.json")
    renameSync(marks, `${marks}.kept`)
    mkdirSync(marks)
    const { status } = startContainer("unsaved", "unsaved")
    rmSync(marks, { recursive: true })
    renameSync(`${marks}.kept`, marks)
    expect([status, joined()]).toEqual([1, []])
  })

  test("a restored backup connects nothing to the plain network that it was on before", async () => {
    const file = join(cluster.scratch, "backup.age")
    const key = join(cluster.scratch, "key")
    const identity = await generateIdentity()
    writeFileSync(key, identity, { mode: 0o600 })
    const restore = () =>
      node.launch(["serve", "--restore", file, "--passphrase-file", key, "--advertise", node.address])
    replace()
    node.ovl("network create open")
    node.machine.run("ip netns add own")
    node.ovl("run -d --network open --name stays")
    const connectAll = () => {
      node.ovl("attach --network vault --netns own --name attached")
      node.ovl("network connect vault stays")
      node.ovl("run -d --network vault --name again")
    }
    connectAll()
    node.ovl(["backup", "save", file, "--recipient", await identityToRecipient(identity)])
    replace("--secure")
    node.ovl("rm --force again")
    connectAll()
    await node.stop("SIGKILL")
    rmSync(node.dataDir, { recursive: true })
    await restore()
    expect(joined()).toEqual([])
    expect(node.network("open").endpoints.map(({ name }) => name)).toEqual(["stays"])
    expect(heldNames().sort()).toEqual(["again", "stays"])

    replace("--secure")
    expect(startContainer("last", "box").status).toBe(0)
    node.ovl("down --all")
    await restore()
    expect(startContainer("last", "box").stdout).toContain("no longer secure")
  })
})
