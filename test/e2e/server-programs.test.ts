/** What a server program relies on in `ovl run`: its stop signal, its environment, its address, and a clean replacement. */
import { afterAll, afterEach, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { words } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"
import { until } from "../support/wait.ts"

setDefaultTimeout(120_000)

/** This script keeps a journal in the file `$0`. It survives SIGTERM, and ends cleanly on SIGINT. */
const DATABASE = `echo logged; exec >>$0; trap 'echo term' TERM; trap 'echo int; exit 0' INT; sleep 1000 & echo up; while :; do wait; done`

describeAsRoot("a server program", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[one, two] = cluster.nodes as [TestNode, TestNode]
    one.ovl("network create red --subnet 10.65.10.0/24")
  })
  afterEach(() => void two.try("rm --force db"))
  afterAll(() => cluster.close())

  const RUN = "run -d --name db --network red"
  const db = () => two.get<WorkloadView[]>("workloads").find(({ name }) => name === "db")!
  const journalPath = () => join(cluster.scratch, "journal")
  const journal = () => readFileSync(journalPath(), "utf8").trim().replaceAll("\n", " ")
  const journalBecomes = (text: string) =>
    until(
      () => journal() === text,
      () => `the journal is "${text}": ${journal()}`,
    )
  async function run(options: string): Promise<void> {
    writeFileSync(journalPath(), "")
    two.ovl([...words(`${RUN} ${options}`), "--", "sh", "-c", DATABASE, journalPath()])
    await journalBecomes("up")
  }

  test.each(["no", "always"])("gets its stop signal from restart and stop, with --restart %s", async (policy) => {
    await run(`--stop-signal int --restart ${policy}`)
    two.ovl("restart db")
    await journalBecomes("up int up")
    expect(two.try("stop db")).toMatchObject({ status: 0, stderr: "" })
    expect(db()).toMatchObject({ status: "exited", exitCode: 0, stopSignal: "SIGINT" })
  })

  test("gets the very signal that kill names, and only its stop signal ends the restart policy", async () => {
    await run("--stop-signal INT --restart always")
    two.ovl("kill -s TERM db")
    await journalBecomes("up term")
    two.ovl("kill -s INT db")
    await until(() => db().status === "exited", "db has exited")
  })

  test("is killed with a warning after its stop timeout, or after --grace, also from another node", async () => {
    await run("--stop-timeout 300ms")
    const warning = "db was killed with SIGKILL: it had not ended 0.2s after SIGTERM"
    expect(two.try("restart --grace 200ms db").stderr).toContain(warning)
    await until(() => /^up.* up$/.test(journal()), "db has started again")
    expect(one.json<object>("stop --node n2 db")).toMatchObject({
      done: ["db"],
      problems: [{ code: "workload_killed", message: expect.stringContaining("0.3s after SIGTERM") }],
    })
  })

  test("is killed with the status 204 for a caller of the API that asks for no warnings", async () => {
    await run("--stop-timeout 100ms")
    const curl = "curl -s -w %{http_code} --unix-socket /run/ovl/ovl.sock -H Content-Type:application/json -d {}"
    expect(two.machine.run(`${curl} http://localhost/api/v1/workloads/db/stop`)).toBe("204")
  })

  test("gets the variables of its files, overridden by later files and by -e", () => {
    const first = join(cluster.scratch, "first.env")
    const second = join(cluster.scratch, "second,last.env")
    writeFileSync(first, 'A="1"\r\nB=1\r\nC=1\r\n')
    writeFileSync(second, "B=2\nC=2\n")
    expect(
      two.try(`run --network red -e C=3 --env-file ${first} --env-file ${second} -- printenv A B C`),
    ).toMatchObject({
      stdout: '"1"\n2\n3\n',
      stderr: expect.stringContaining("line 1: the quotes"),
    })
  })

  test("may listen on port 80 and ping without being root, unless --sysctl forbids it", () => {
    const script = "from socket import *; create_server(('', 80)); socket(AF_INET, SOCK_DGRAM, IPPROTO_ICMP)"
    const asNobody = (...options: string[]) =>
      two.try([...words("run --network red -u nobody -w /"), ...options, "--", "/usr/bin/python3", "-Sc", script])
    expect(asNobody()).toMatchObject({ status: 0, stderr: "" })
    expect(asNobody("--sysctl", "net.ipv4.ip_unprivileged_port_start=1024").stderr).toContain("PermissionError")
  })

  test("gets its address again when it is run under its name, on any node", () => {
    one.ovl(RUN)
    const { ip } = one.endpoint("db")
    one.ovl("rm --force db")
    two.ovl(RUN)
    expect(two.endpoint("db").ip).toBe(ip)
  })

  test("is stopped cleanly by --replace, and its successor gets its address and its port", async () => {
    await run("--replace --stop-signal INT -p 5432:5432")
    const { ip } = two.endpoint("db")
    two.ovl(`${RUN} --replace -p 5432:5433`)
    expect({ journal: journal(), ip: two.endpoint("db").ip }).toEqual({ journal: "up int", ip })
    expect(db()).toMatchObject({ status: "running", command: [] })
  })

  test("is not stopped by a --replace with a mistake", async () => {
    await run("--stop-signal INT")
    for (const mistake of ["--network missing", "-- missing"])
      expect(two.try(`${RUN} --replace ${mistake}`).status).toBe(3)
    expect(two.try("run --name db --network red --replace -- missing").stderr).toContain("command not found")
    expect(journal()).toBe("up")
  })

  test("is not stopped by a --replace whose address or port is refused", async () => {
    await run("--stop-signal INT --ip 10.65.10.80 -p 5432:5432")
    two.ovl("run -d --network red --name other --ip 10.65.10.81 -p 5433:5432")
    const refusals = ["--ip 10.65.10.1", "--ip 10.65.10.81", "--ip 10.99.0.1", "-p 5433:5432"].map(
      (option) => two.try(`${RUN} --replace ${option}`).stderr,
    )
    two.ovl("rm --force other")
    for (const refusal of refusals) expect(refusal).toContain("the former db stays as it is")
    expect(journal()).toBe("up")
    two.ovl(`${RUN} --replace --ip 10.65.10.80 -p 5432:5432`)
  })

  test("is not stopped by a --replace if a program of the host has begun to listen on its port", async () => {
    await run("--stop-signal INT -p 5432:5432")
    const listener = two.machine.start(words("busybox httpd -f -p 127.0.0.1:5432"))
    await until(() => two.machine.run("ss -Hlnt sport = :5432").includes("127.0.0.1"), "the program listens")
    const { stderr } = two.try(`${RUN} --replace -p 5432:5432`)
    listener.signal("SIGKILL")
    await listener.ended
    expect(stderr).toContain("taken by a program of this host; the former db stays as it is")
    expect(journal()).toBe("up")
  })

  test("runs again if its replacement's address is taken during the stop", async () => {
    await run("--stop-timeout 1h --restart always")
    const { id } = db()
    const replacement = two.machine.start([...two.program, ...words(`${RUN} --replace --ip 10.65.10.82`)])
    await journalBecomes("up term")
    one.ovl("run -d --network red --name faster --ip 10.65.10.82")
    two.ovl("kill -s INT db")
    expect((await replacement.ended).stderr).toContain("the former db runs again")
    one.ovl("rm --force faster")
    await journalBecomes("up term int up")
    expect(db()).toMatchObject({ id, restart: "always" })
    expect(two.ovl("logs db")).toBe("logged\nlogged")
  })

  test("stays stopped after a stop that overtakes its replacement", async () => {
    await run("--stop-timeout 1h")
    const replacement = two.machine.start([...two.program, ...words(`${RUN} --replace`)])
    await journalBecomes("up term")
    two.ovl("stop --grace 0s db")
    await replacement.ended
    expect(db().status).toBe("exited")
  })

  test("runs again if its replacement in the foreground is interrupted", async () => {
    await run("--stop-timeout 1h")
    const replacement = two.machine.start([...two.program, ...words("run --name db --network red --replace -- true")])
    await journalBecomes("up term")
    replacement.signal("SIGKILL")
    await replacement.ended
    two.ovl("kill -s INT db")
    await journalBecomes("up term int up")
  })

  test("gets its stop signal from down, and keeps it for the next start", async () => {
    await run("--stop-signal INT --restart always")
    two.ovl("down")
    await two.resume()
    await journalBecomes("up int up")
    two.ovl("stop db")
    expect(journal()).toBe("up int up int")
  })
})
