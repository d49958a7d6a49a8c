/** A tenant lists, reads, stops and removes its workloads on every node, from a machine without a daemon. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { ovlCommand, type TestCluster, type TestNode } from "../support/cluster.ts"
import { words } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"
import { startServers } from "../support/servers.ts"
import { until } from "../support/wait.ts"

setDefaultTimeout(120_000)

describeAsRoot("workloads on other nodes", () => {
  let cluster: TestCluster
  let server: TestNode
  let client: TestNode
  let laptop: TestNode
  let token: { id: string; token: string }

  const remote = (line: string) => [
    ...ovlCommand(),
    ...words(`--api-url https://${server.address}:8500 --api-token ${token.token} ${line}`),
  ]
  const user = (line: string) => cluster.outside.try(remote(line))
  const run = (node: TestNode, name: string, script: string, tenant = "acme") =>
    node.ovl([...words(`run -d --tenant ${tenant} --network red --name ${name} -- sh -c`), script])
  const statusOf = (node: TestNode, name: string, tenant = "acme") =>
    node.get<WorkloadView[]>(`workloads?tenant=${tenant}`).find((each) => each.name === name)?.status
  const auditOf = (node: TestNode) => node.daemon!.stderr.split("\n").filter((line) => line.includes(" audit "))

  beforeAll(async () => {
    cluster = await startServers(["s1", "s2", "s3"], ["c1", "laptop"])
    ;[server, client, laptop] = [cluster.node("s1"), cluster.node("c1"), cluster.node("laptop")]
    await server.stop()
    await server.resume({ extra: ["--http", "0.0.0.0:8500"] })
    await until(() => server.try("tenant create acme").status === 0, "a leader")
    server.ovl("tenant create blue")
    for (const tenant of ["acme", "blue"]) server.ovl(`network create red --tenant ${tenant}`)
    await client.join(server)
    const limited = server.ovl("token create --limited --tenant acme")
    await laptop.launch(words(`join ${server.address} --token ${limited} --name laptop --advertise ${laptop.address}`))
    token = server.json("token create --access write --tenant acme")
    run(client, "web", "echo of acme; exec sleep 999")
    run(client, "web", "echo of blue; exec sleep 999", "blue")
    run(client, "zebra", "exec sleep 999", "blue")
    run(laptop, "dev", "echo on the laptop; exec sleep 999")
    const logs = () => [
      client.ovl("logs web --tenant acme"),
      client.ovl("logs web --tenant blue"),
      laptop.ovl("logs dev"),
    ]
    await until(() => !logs().includes(""), "the commands have written their lines")
  })
  afterAll(() => cluster.close())

  test("the server says that its address of --http replaces the loopback listener", async () => {
    await until(() => /warn +--http 0.0.0.0:8500 replaces the loopback listener/.test(server.daemon!.stderr))
    expect(client.daemon!.stderr).not.toContain("loopback listener")
  })

  test("ps and logs reach a client and a limited node, and nothing of another tenant", () => {
    const listed = JSON.parse(user("ps --all-nodes --all-tenants --json").stdout) as WorkloadView[]
    expect(listed.map(({ name, node }) => `${name} ${node}`)).toEqual(["web c1", "dev laptop"])
    expect(user("logs web")).toEqual({ status: 0, stdout: "of acme\n", stderr: "" })
    expect(user(`logs ${listed[1]!.id.slice(0, 12)}`).stdout).toBe("on the laptop\n")
    expect(cluster.node("s2").ovl("logs web --tenant blue --node c1")).toBe("of blue")
    const [{ id }] = client.get<[WorkloadView]>("workloads?tenant=blue")
    for (const what of ["zebra", id, "web --tenant blue"])
      for (const verb of ["logs", "logs --node c1", "stop --node c1", "rm -f --node c1"])
        expect([verb, what, user(`${verb} ${what}`).status]).toEqual([verb, what, 3])
    expect(user("stop zebra").stderr).not.toContain("c1")
    expect([statusOf(client, "zebra", "blue"), statusOf(client, "web", "blue")]).toEqual(["running", "running"])
  })

  test("a limited node reaches no workload of another node", () => {
    for (const line of ["ps --all-nodes", "logs web --node c1", "stop web --node c1", "rm -f web --node c1"])
      expect([line, laptop.try(line).status]).toEqual([line, 5])
    expect(laptop.try("logs web")).toMatchObject({ status: 3, stderr: expect.stringContaining("it runs on c1") })
    expect(laptop.ovl("logs dev --node laptop")).toBe("on the laptop")
  })

  test("a large log arrives unchanged, and the name of exited workloads on two nodes needs --node", async () => {
    for (const node of [client, laptop]) {
      run(node, "job", `seq 300000; echo ${node.name}`)
      await until(() => statusOf(node, "job") === "exited")
    }
    expect(user("logs job")).toMatchObject({ status: 3, stderr: expect.stringContaining("each of c1, laptop") })
    expect(user("rm job")).toMatchObject({ status: 3, stderr: expect.stringContaining("it is on c1, laptop") })
    expect(user("logs job --node laptop --tail 2").stdout).toBe("300000\nlaptop\n")
    expect(user("rm job --node laptop").status).toBe(0)
    const lines = Array.from({ length: 300_000 }, (_, at) => `${at + 1}\n`).join("")
    const { stdout } = await cluster.outside.start(remote("logs job")).ended
    expect(stdout === `${lines}c1\n`).toBe(true)
  })

  test("stop and rm need the node, and both nodes record the caller", async () => {
    expect(user("stop web")).toMatchObject({ status: 3, stderr: expect.stringContaining("give --node c1") })
    expect(user("rm web --node c1")).toMatchObject({ status: 4, stderr: expect.stringContaining("stop --node c1 web") })
    expect(user("stop web --node nowhere").status).toBe(3)
    expect(user("stop web --node c1")).toEqual({ status: 0, stdout: "web\n", stderr: "" })
    expect([statusOf(client, "web"), statusOf(client, "web", "blue")]).toEqual(["exited", "running"])
    server.ovl("rm web --node c1 --tenant acme")
    expect(statusOf(client, "web")).toBeUndefined()
    const has = (node: TestNode, line: RegExp) => until(() => auditOf(node).some((each) => line.test(each)), `${line}`)
    await has(
      server,
      new RegExp(`who=token/${token.id} .* what=stop object="web on node c1" revision=\\d+ tenant=acme`),
    )
    await has(
      client,
      new RegExp(`who=token/${token.id} from=s1 node=c1 what=stop object=web revision=\\d+ tenant=acme`),
    )
    await has(client, /from=s1 node=c1 what=rm object=web error=workload_running/)
    await has(client, /who=socket from=s1 node=c1 what=rm object=web revision=\d+ user=root tenant=acme/)
  })

  test("many workloads are removed at once", () => {
    const names = Array.from({ length: 40 }, (_, at) => `many${at}`)
    for (const name of names) client.ovl(`run -d --tenant acme --network red --name ${name}`)
    expect(user(`rm -f --node c1 ${names.join(" ")}`)).toMatchObject({ status: 0, stderr: "" })
    expect(client.ovl("ps -q --tenant acme")).toBe("job")
  })

  test("logs -f and a slow stop outlast the loss of the leader, without a lost or repeated line", async () => {
    server.ovl("raft transfer s2")
    run(client, "counter", 'trap "echo term" TERM; i=0; while :; do echo $((i+=1)); sleep 0.1; done')
    const follower = cluster.outside.start(remote("logs -f counter"))
    await follower.waitForOutput("\n3\n")
    const stop = cluster.outside.start(remote("stop --grace 22s --node c1 counter"))
    await follower.waitForOutput("term")
    await cluster.node("s2").stop("SIGKILL")
    expect([(await stop.ended).status, statusOf(client, "counter")]).toEqual([0, "exited"])
    const whole = client.try("logs counter --tenant acme").stdout
    expect(await follower.ended).toEqual({ status: 0, stdout: whole, stderr: "" })
    await cluster.node("s2").resume()
  })

  test("a follower fails when its token is revoked, and when the node's daemon stops", async () => {
    const follow = async () => {
      const follower = cluster.outside.start(remote("logs -f --node laptop dev"))
      await follower.waitForOutput("on the laptop")
      return follower
    }
    const revoked = await follow()
    server.try(`token rm ${token.id}`)
    expect((await revoked.ended).status).toBe(6)
    token = server.json("token create --access write --tenant acme")
    const follower = await follow()
    await laptop.stop()
    expect(await follower.ended).toMatchObject({ status: 6, stderr: expect.stringContaining("on node laptop") })
    expect(user("ps --all-nodes -q")).toMatchObject({
      status: 7,
      stdout: client.try("ps -q --tenant acme").stdout,
      stderr: expect.stringContaining("the workloads of node laptop are not known"),
    })
    expect(user("stop dev --node laptop").status).toBe(6)
    expect(server.try("ps --all-nodes --tenant blue").status).toBe(0)
  })
})
