/** Three tenants with the same names and subnets on the same nodes: each command and each recovery keeps them apart. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { readdirSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { STATE_FILES } from "../../../src/agent/host/data-files.ts"
import type { EndpointView } from "../../../src/model/endpoints/endpoint.ts"
import type { ServiceView } from "../../../src/model/services/service.ts"
import type { WorkloadView } from "../../../src/model/workloads/workload.ts"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { reboot } from "../../support/reboot.ts"
import { untilFailed } from "../../support/takeover.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(120_000)

/** With the last byte of the address of its `db`. */
const DB = { default: 10, acme: 11, globex: 12 }
const TENANTS = Object.keys(DB) as (keyof typeof DB)[]

describeAsRoot("workloads of tenants", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode

  const workloads = (tenant: string) => two.get<WorkloadView[]>(`workloads?tenant=${tenant}`)
  const web = (tenant: string) => workloads(tenant).find(({ name }) => name === "web")
  const networksOf = (tenant: string, workload: string) =>
    two
      .get<EndpointView[]>(`endpoints?tenant=${tenant}`)
      .flatMap(({ name, network }) => ([workload, `${workload}.${network}`].includes(name) ? network : []))
      .sort()
  const inside = (tenant: string, command: string) => two.try(`exec --tenant ${tenant} web ${command}`)
  const refusal = (node: TestNode, line: string) => {
    const { status, stderr } = node.try(line)
    return `${status} ${stderr}`
  }
  const runWeb = (tenant: string) => {
    const options = `--tenant ${tenant} --network red --name web --restart always --pids-limit 50`
    two.ovl(["run", "-d", ...options.split(" "), "--", "sh", "-c", `echo of ${tenant}; exec sleep 999`])
  }
  async function expectOwnDatabases(): Promise<void> {
    for (const tenant of TENANTS) {
      await until(() => web(tenant)?.pid != null, `web of ${tenant} runs`)
      await until(() => inside(tenant, "ping -c1 -W1 db").stdout.includes(`from db (10.0.0.${DB[tenant]})`), tenant)
    }
  }

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[one, two] = cluster.nodes as [TestNode, TestNode]
    for (const tenant of TENANTS) {
      if (tenant !== "default") one.ovl(`tenant create ${tenant}`)
      one.ovl(`network create --tenant ${tenant} red --subnet 10.0.0.0/24`)
      one.ovl(`network create --tenant ${tenant} green --subnet 10.1.0.0/24`)
      one.ovl(`run -d --tenant ${tenant} --network red --name db --alias store --ip 10.0.0.${DB[tenant]}`)
      runWeb(tenant)
    }
  })
  afterAll(async () => {
    for (const node of cluster.nodes) node.try("down")
    await cluster.close()
  })

  test("each has its own namespace, files, control group, log and names", async () => {
    await expectOwnDatabases()
    const names = ["web", "web@acme", "web@globex"]
    const namespaces: string[] = two.machine.run("ls /run/netns").match(/ovl-\S+/g) ?? []
    expect(namespaces).toEqual(names.map((name) => `ovl-${name}`))
    expect(readdirSync(join(two.dataDir, "workloads")).sort()).toEqual(names.map((name) => `${name}.json`))
    expect(two.machine.read(`/proc/${web("acme")!.pid}/cgroup`)).toContain("/ovl/web@acme")
    for (const tenant of TENANTS) {
      expect(two.ovl(`logs --tenant ${tenant} web`)).toBe(`of ${tenant}`)
      expect(inside(tenant, "getent hosts store").stdout).toStartWith(`10.0.0.${DB[tenant]} `)
      expect(inside(tenant, "cat /etc/hosts").stdout).toContain("10.0.0.2\tweb web.red\n")
    }
    expect(inside("acme", "getent hosts db.red.acme").stdout).toStartWith("10.0.0.11 ")
    expect(inside("default", "getent hosts db.red.acme").stdout).toBe("")
  })

  test("lists, the graph, completion and down show the chosen tenant, or all", () => {
    expect(TENANTS.map((tenant) => workloads(tenant).map((each) => each.tenant))).toEqual([
      [undefined],
      ["acme"],
      ["globex"],
    ])
    expect(two.ovl("ps --all-tenants").match(/^\w+/gm)).toEqual(["TENANT", ...TENANTS])
    two.ovl("network connect --tenant acme green web")
    expect(two.ovl("graph --all-tenants")).toMatch(/green\.acme .*\n.*n2.*\n.*web@acme +10\.1\.0\.2\n/)
    expect(two.ovl("graph")).not.toContain("acme")
    expect(two.ovl("__complete stop --tenant acme w")).toContain("web\trunning, on red, green")
    two.ovl("network disconnect --tenant acme green web")
    expect(two.try("down --dry-run").stderr).toMatch(/workload web@acme.*brings back: web, web@acme, web@globex/s)
  })

  test("no name, id or file name leads to another tenant's workload, and hints name the tenant", () => {
    const { id } = web("acme")!
    for (const name of [id, id.slice(0, 8), "web@acme", "web.acme", "acme/web"])
      for (const line of [`stop ${name}`, `detach --tenant globex ${name}`])
        expect(two.try(line).status).toBeOneOf([2, 3])
    expect(refusal(two, "run -d --network red.acme")).toStartWith("3 ")
    expect(refusal(two, "rm --tenant acme web")).toContain("`ovl --tenant acme stop web`")
    two.ovl("run -d --tenant globex --network red --name secret -p 8080:80")
    expect(refusal(two, "run -d --tenant acme --network red -p 8080:80")).toMatch(/^4 .*taken by another tenant\n/)
    for (const line of ["logs secrets", "detach secrets", "network connect green secret"])
      expect(refusal(two, `--tenant acme ${line}`)).toMatch(/^3 (?!.*(did you mean|on node))/s)
    expect(refusal(one, "stop --tenant acme secret")).not.toContain("n2")
    two.ovl("rm --force --tenant globex secret")
  })

  test("the end of a command ends only its own workload", async () => {
    two.ovl("run -d --network red --name job")
    two.ovl("run -d --tenant acme --network red --name job -- false")
    expect(two.ovl("wait --tenant acme --for workload=job")).toBe("1")
    expect(two.try("run --tenant globex --network red --name job -- false").status).toBe(1)
    expect(TENANTS.map((tenant) => networksOf(tenant, "job"))).toEqual([["red"], [], []])
    two.ovl("rm --tenant acme job")
    two.ovl("rm --force job")
  })

  test("selectors, rules and labels stay within the tenant", async () => {
    one.ovl("service create --tenant acme front --network red --port 80 --select store --check none")
    expect(one.get<ServiceView>("services/front?tenant=acme").members).toMatchObject([{ ip: "10.0.0.11" }])
    one.ovl("service rm --tenant acme front")
    one.ovl("network update --tenant acme red --closed")
    expect(inside("acme", "ping -c1 -W1 db").status).toBe(1)
    one.ovl("rule add --tenant acme red --from web --to store")
    expect(inside("acme", "ping -c1 -W5 db").status).toBe(0)
    const ports = { acme: 81, globex: 82 }
    for (const [tenant, port] of Object.entries(ports))
      two.ovl(`run -d --tenant ${tenant} --network red --name api --label ovl.service.port=${port}`)
    for (const [tenant, port] of Object.entries(ports)) {
      one.ovl(`wait --tenant ${tenant} --for service=api:present`)
      expect(one.get(`services/api?tenant=${tenant}`)).toMatchObject({ ports: [{ port }], members: [{ name: "api" }] })
    }
    for (const tenant of Object.keys(ports)) two.ovl(`rm --force --tenant ${tenant} api`)
  })

  test("a namespace has one tenant; guests and the host have the same names in several", () => {
    two.machine.run("ip netns add box")
    two.ovl("attach --tenant acme --network red --netns box --name box")
    for (const netns of ["box", "ovl-web@acme"])
      expect(refusal(two, `attach --tenant globex --network green --netns ${netns} --name box`)).toMatch(
        /^4 .*another tenant/,
      )
    for (const tenant of ["acme", "globex"]) {
      const network = tenant === "acme" ? "red" : "green"
      expect(two.ovl(`attach --tenant ${tenant} --network ${network} --tap ${tenant}0 --name vm`)).toBe("vm")
      expect(two.ovl(`attach --tenant ${tenant} --network ${network} --host`)).toBe("n2")
    }
    expect(two.machine.run("ip -br link")).toContain("ovlh-red.acme")
    expect(refusal(two, "attach --network red --host")).toMatch(/^4 .*overlaps another tenant's network/)
    two.ovl("detach --tenant globex vm n2")
    expect(["vm", "n2"].map((name) => networksOf("acme", name))).toEqual([["red"], ["red"]])
  })

  test("a tenant's token manages its workloads, and does nothing that is root's", () => {
    const token = one.ovl("token create --access write --tenant acme")
    const call = (method: string, path: string, body?: object) => {
      const data = body ? ["-H", "Content-Type: application/json", "-d", JSON.stringify(body)] : []
      const options = ["-s", "-o", "/dev/null", "-w", "%{http_code}", "-H", `Authorization: Bearer ${token}`]
      return Number(
        two.machine.run(["curl", ...options, "-X", method, ...data, `http://127.0.0.1:8500/api/v1/${path}`]),
      )
    }
    expect([
      call("POST", "workloads", { networks: ["red"], detach: true }),
      call("GET", "workloads/web/enter"),
      call("POST", "workloads/web/started", { pid: 1 }),
      call("POST", "endpoints", { network: "green", netns: "box" }),
      call("POST", "networks/green/connect", { workload: "n2" }),
    ]).toEqual([403, 403, 403, 403, 403])
    expect([call("GET", `workloads/${web("globex")!.id}/logs`), call("GET", "workloads/web/logs")]).toEqual([404, 200])
    for (const workload of ["web", "box"]) {
      expect(call("POST", "networks/green/connect", { workload })).toBe(201)
      expect(call("POST", "networks/green/disconnect", { workload })).toBe(204)
    }
    for (const name of ["box", "n2"]) expect(call("DELETE", `endpoints/${name}`)).toBe(204)
    expect(call("POST", "workloads/web/stop", { graceMs: 0 })).toBe(204)
    expect(TENANTS.map((tenant) => web(tenant)?.status)).toEqual(["running", "exited", "running"])
    expect(call("DELETE", "workloads/web")).toBe(204)
    runWeb("acme")
  })

  test("after a restart and a reboot, each waits for its own tenant's network of a name", async () => {
    await two.resume()
    await expectOwnDatabases()
    for (const tenant of TENANTS) two.ovl(`network connect --tenant ${tenant} green web`)
    await reboot(two)
    one.ovl("network rm --force --tenant acme green")
    await two.resume()
    await expectOwnDatabases()
    expect(two.machine.run("ip -br link")).toContain("acme0")
    const waiting = () => two.status().problems.filter(({ code }) => code === "workload_incomplete")
    await until(() => waiting().length === 1, "web of acme waits")
    expect(waiting()[0]!.hint).toContain("`ovl --tenant acme network disconnect green web`")
    expect(TENANTS.map((tenant) => networksOf(tenant, "web").length)).toEqual([2, 1, 2])
    one.ovl("network create --tenant acme green --subnet 10.2.0.0/24")
    await until(() => inside("acme", "ip -br address").stdout.includes("10.2.0.2/24"), "it joins the new green")
  })

  test("a takeover, and the removal of a tenant while the node is down, concern only that tenant", async () => {
    await two.stop("SIGKILL")
    await untilFailed(one, two)
    const ips = [one.get<EndpointView>("endpoints/web?tenant=acme").ip]
    one.machine.run("ip netns add c1")
    const { stdout } = one.machine.try([...one.program], {
      env: { CNI_COMMAND: "ADD", CNI_CONTAINERID: "c1", CNI_IFNAME: "eth0", CNI_NETNS: "/run/netns/c1", CNI_PATH: "/" },
      input: JSON.stringify({ cniVersion: "1.0.0", name: "red.acme", type: "ovl", runtimeConfig: { ips } }),
    })
    // The runtime's hint frees the endpoint of acme.
    one.ovl(/`ovl (.*?)`/.exec(stdout)![1]!)
    one.ovl("rm --force --tenant globex db")
    one.ovl("network rm --force --tenant globex red green")
    one.ovl("tenant rm globex")
    one.ovl("tenant create globex")
    one.ovl("network create --tenant globex red")
    await two.resume()
    await until(() => !two.machine.run("ls /run/netns /run/ovl/workloads").includes("globex"), "web of globex is gone")
    expect(readdirSync(join(two.dataDir, "workloads")).sort()).toEqual(["web.json", "web@acme.json"])
    expect(TENANTS.map((tenant) => web(tenant)?.networks)).toEqual([["red", "green"], [], undefined])
    const losses = () => two.status().problems.filter(({ code }) => code === "endpoint_taken_over")
    two.ovl("rm --force web")
    expect(losses()).toHaveLength(2)
    two.ovl(/`ovl (.*?)`/.exec(losses()[0]!.hint)![1]!)
    expect([losses(), workloads("*")]).toEqual([[], []])
  })

  test("a reboot does not bring back a workload of a removed tenant, also without a cached cluster state", async () => {
    runWeb("globex")
    await reboot(two)
    rmSync(join(two.dataDir, STATE_FILES.clusterState.path))
    one.ovl("network rm --force --tenant globex red")
    one.ovl("tenant rm globex")
    await two.resume()
    await until(() => readdirSync(join(two.dataDir, "workloads")).length === 0, "its description is gone")
  })

  test("a tenant that is newer than the restored backup comes back with its workloads, whatever its quota", async () => {
    const [backup, passphrase] = ["backup", "passphrase"].map((name) => join(cluster.scratch, name))
    writeFileSync(passphrase!, "a passphrase of the test")
    one.ovl(`backup save ${backup} --passphrase-file ${passphrase}`)
    one.ovl("tenant create late --max-endpoints 7")
    one.ovl("network create --tenant late red")
    runWeb("late")
    // As if the backup had a lower quota, or endpoints that were removed later.
    one.ovl("tenant update late --max-endpoints 0")
    await until(() => two.get<{ maxEndpoints: number }>("tenants/late").maxEndpoints === 0)
    const tenant = one.get<object>("tenants/late")
    const { pid } = web("late")!
    await one.stop("SIGKILL")
    rmSync(one.dataDir, { recursive: true })
    await one.launch(["serve", "--restore", backup!, "--passphrase-file", passphrase!, "--advertise", one.address])
    await until(() => one.try("endpoint inspect --tenant late web").status === 0, "the endpoint is reported")
    expect([one.get<object>("tenants/late"), web("late")?.pid]).toEqual([tenant, pid])
    two.ovl("rm --force --tenant late web")
  })

  test("a node that is narrowed removes the other tenants' workloads, and not their namesakes", async () => {
    for (const tenant of ["default", "acme"]) if (!web(tenant)) runWeb(tenant)
    const { pid } = web("acme")!
    one.ovl("node update n2 --access limited --tenant acme")
    await until(() => two.machine.run("ls /run/ovl/workloads") === "web@acme\nweb@acme.log\n", "the others are gone")
    expect(two.try("run --network red --name job -- false").status).toBe(1)
    expect(workloads("*")).toMatchObject([{ name: "web", tenant: "acme", status: "running", pid }])
    two.ovl("rm --force web")
  })

  test("leave ends the workloads of all tenants", () => {
    runWeb("acme")
    const { pid } = web("acme")!
    two.ovl("leave")
    expect(two.machine.try(`kill -0 ${pid}`).status).not.toBe(0)
    expect(one.get<EndpointView[]>("endpoints?tenant=*").filter(({ node }) => node === "n2")).toEqual([])
  })
})
