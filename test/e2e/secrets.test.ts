/** Other users of a host find no secret in the process list, or in a file that a command's output goes to. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { words } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"
import { asUser, NOBODY } from "../support/users.ts"
import { until } from "../support/wait.ts"

/** A public key of age. */
const RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"

describeAsRoot("secrets on a shared host", () => {
  let cluster: TestCluster
  let server: TestNode
  let other: TestNode
  let spare: TestNode

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["s1", "c1", "c2"], start: false })
    ;[server, other, spare] = cluster.nodes as [TestNode, TestNode, TestNode]
    await server.serve()
    server.ovl("network create red")
    server.ovl("run -d --network red --name web")
  })
  afterAll(() => cluster.close())

  const processes = ({ machine }: TestNode) => machine.run([...asUser(NOBODY), ...words("ps -eww -o args=")])

  test("a daemon that has joined with --token shows no token, also after it has restarted as a server", async () => {
    const token = server.ovl("token create")
    await other.launch(["join", server.address, `--token=${token}`, "--name", "c1", "--advertise", other.address])
    expect(processes(other)).toMatch(/ --token=\*+ --name c1 /)
    server.ovl("node update c1 --role server")
    expect(processes(other)).toContain(" --token=- --name c1 ")
  })

  test("a host that waits for its cluster shows no preshared token", async () => {
    const token = spare.ovl("token generate")
    await spare.start(["join", "192.168.1.99", "--token", token, "--founder", "absent"])
    await until(() => /--token \*+ --founder/.test(processes(spare)), "the token is hidden")
    await spare.stop()
  })

  test("a daemon warns if its parent shows the token", async () => {
    const token = server.ovl("token create")
    const parent = spare.machine.start(["timeout", "60", ...spare.program, "join", server.address, "--token", token])
    await parent.waitForOutput("is ready")
    expect(parent.stderr).toContain("shows a token in the process list")
  })

  test("a command that runs for long shows no --api-token", async () => {
    const token = server.ovl("token create --access read")
    const line = words(`--api-url http://127.0.0.1:8500 --api-token ${token} events -f`)
    server.machine.start([...server.program, ...line])
    await until(() => /--api-token \*+ events -f/.test(processes(server)), "the token is hidden")
    expect(processes(server)).not.toContain(token)
  })

  test("the token that serve prints on a terminal only joins", async () => {
    const host = await cluster.addNode("alone")
    const daemon = host.machine.start(["script", "-qec", `${host.program.join(" ")} serve`, "/dev/null"])
    await daemon.waitForOutput(/--token \S+\s/)
    expect(host.json("token ls")).toMatchObject([{ joinOnly: true }])
  })

  /** Returns the mode of an existing file that everybody could read before the command has written to it. */
  const modeAfter = (line: string) =>
    server.machine
      .sh(
        `set -e; install -m 666 /dev/null /run/out; ${server.program.join(" ")} ${line} >> /run/out; test -s /run/out; stat -c %a /run/out`,
      )
      .trim()

  test.each([
    "token create",
    "token create --access read --json",
    "token generate",
    "ui --no-open",
    "attach --network red --wireguard phone",
    `backup save - --recipient ${RECIPIENT}`,
    "snapshot save -",
    "kv export",
    "capture web -w - --for 100ms",
  ])("ovl %s makes the file of its output private", (line) => {
    expect(modeAfter(line)).toBe("600")
  })

  test("a command without a secret leaves the mode alone", () => {
    expect(modeAfter("token ls")).toBe("666")
  })

  test("a named pipe keeps its mode", () => {
    const script = `mkfifo -m 666 /run/fifo; ${server.program.join(" ")} token generate 1<> /run/fifo; stat -c %a /run/fifo`
    expect(server.machine.sh(script).trim()).toBe("666")
  })

  test("a command warns if it may not change the mode", () => {
    const line = [...asUser(NOBODY), ...server.program, "token generate -q"].join(" ")
    const { status, stderr } = server.machine.try(["sh", "-c", `install -m 644 /dev/null /run/out; ${line} > /run/out`])
    expect({ status, stderr }).toEqual({ status: 0, stderr: expect.stringContaining("others may read the secret") })
  })
})
