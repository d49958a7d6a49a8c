import { expect, test } from "bun:test"
import { OvlError } from "../../../base/errors.ts"
import { ovl } from "../../testing.ts"
import { ENDPOINT, line, WORKLOAD } from "../fixtures.ts"

test("run -d prints the name and sends all options", async () => {
  let asked: unknown
  const client = {
    run: (spec: unknown) => {
      asked = spec
      return { workload: WORKLOAD, enter: {} }
    },
  }
  const words = "run -d --network red,green --name 007 --ip 10.65.10.7 -e A=1 -e HOME -- sleep --forever -d"
  const outcome = await ovl(line(words), { client, env: { HOME: "/root" } })
  expect(outcome).toEqual({ status: 0, stdout: "web\n", stderr: "" })
  expect(asked).toEqual({
    networks: ["red", "green"],
    name: "007",
    hostname: undefined,
    ip: "10.65.10.7",
    mac: undefined,
    env: ["A=1", "HOME=/root"],
    command: ["sleep", "--forever", "-d"],
    detach: true,
    cwd: "/home/user",
    limits: {},
  })
})

test.each([
  ["run -d", "ovl: run: --network is missing"],
  ["run --network red", "ovl: run: a command is required unless -d is given"],
  ["run --network red -d -it -- sh", "ovl: run: -d cannot be combined with -i or -t"],
  ["run --network red -t -- sh", "ovl: run -t: standard input is not a terminal"],
  ["run --network red, -d", 'ovl: --network: "red," has an empty item'],
  ["run --network red -e =1 -- sh", 'ovl: -e: "=1" has no key'],
  ["exec -t web sh", "ovl: exec -t: standard input is not a terminal"],
  ["exec web", "ovl: exec: CMD is missing"],
  ["attach --netns /run/netns/h1", "ovl: attach: --network is missing"],
  ["attach --network red", "ovl: attach: --netns, --pid, --container, --tap, --wireguard or --host is missing"],
  ["attach --network red --pid 1 --netns /x", "ovl: attach: --netns and --pid: only one can be used"],
  ["attach --network red --pid 0", "ovl: --pid: it must be at least 1"],
  ["stop", "ovl: stop: NAME is missing"],
  ["stop --grace 10 web", 'ovl: --grace: "10" is not a duration'],
])("ovl %s", async (words, message) => {
  const outcome = await ovl(line(words), { root: true })
  expect([outcome.status, outcome.stdout, outcome.stderr.split("\n")[0]]).toEqual([2, "", message])
  expect(outcome.stderr.split("\n")[1]).toStartWith("hint: ")
})

test.each(["run --network red -- sh", "exec web sh", "serve", "join 1.2.3.4 --token x", "down"])(
  "ovl %s wants root",
  async (words) => {
    const outcome = await ovl(line(words))
    expect(outcome.status).toBe(5)
    expect(outcome.stderr).toMatch(
      /^ovl: [a-z ]+: root is needed to .*\nhint: run the command as root, or with sudo\n$/,
    )
  },
)

test.each([
  ["lab up", 5],
  ["lab ls", 0],
  ["lab exec swarm-01 id", 3],
  ["lab verify", 3],
  ["lab down", 3],
])("ovl %s exits with %d for a user who may have no user namespace", async (words, status) => {
  expect((await ovl(line(words))).status).toBe(status)
})

test("ps -a is accepted, as with docker, and more ports than possible are explained", async () => {
  const client = { workloads: () => [WORKLOAD] }
  expect((await ovl(line("ps -aq"), { client })).stdout).toBe("web\n")
  expect((await ovl(line("ps --help"))).stdout).not.toMatch(/-a,|--all /)
  const ports = Array.from({ length: 65 }, (_, at) => ["-p", `${8_000 + at}:80`]).flat()
  expect(await ovl(["run", "-d", "--network", "red", ...ports])).toEqual({
    status: 2,
    stdout: "",
    stderr: "ovl: run: 65 ports to publish: the maximum is 64\nhint: publish ranges: -p 8000-8099:8000-8099\n",
  })
})

test("ps, with escaped control characters in a command", async () => {
  const ended = { ...WORKLOAD, name: "job", pid: null, status: "exited", exitCode: 3, command: [], ports: [] }
  const client = { workloads: () => [WORKLOAD, ended] }
  expect((await ovl(["ps"], { client })).stdout).toBe(
    [
      "WORKLOAD ID    NAME   NETWORKS    PORTS                  STATUS       PID    CREATED         COMMAND",
      "249690033b4f   web    red,green   0.0.0.0:8080->80/tcp   running      4242   3 minutes ago   sh -c echo a\\nb\\x1b[31m",
      "249690033b4f   job    red,green   -                      exited (3)   -      3 minutes ago   -",
      "",
    ].join("\n"),
  )
  expect((await ovl(["ps", "-q"], { client })).stdout).toBe("web\njob\n")
  expect(JSON.parse((await ovl(["ps", "--json"], { client })).stdout)).toHaveLength(2)
})

test("logs are written unchanged", async () => {
  const asked: unknown[] = []
  const client = {
    workloads: () => [{ ...WORKLOAD, command: ["httpd"] }],
    logs: async function* (name: string, options: unknown) {
      asked.push(name, options)
      yield new TextEncoder().encode("one\n")
      yield new TextEncoder().encode("two")
    },
  }
  expect((await ovl(line("logs -f web"), { client })).stdout).toBe("one\ntwo")
  expect(asked).toEqual(["web", { follow: true }])
  const json = await ovl(line("logs web --json"), { client })
  expect(JSON.parse(json.stdout)).toEqual({ name: "web", text: "one\ntwo" })
})

test.each([
  [
    "WEB",
    { command: [] },
    "logs: web has no log: it has no command, and the output of `ovl exec` goes to its caller\n",
  ],
  [
    WORKLOAD.id.slice(0, 12),
    { foreground: true },
    "logs: web has no log: its output goes to the caller of `ovl run`\n",
  ],
  ["web", { foreground: false }, ""],
])("logs %s of a workload with %j", async (name, fields, stderr) => {
  const client = { workloads: () => [{ ...WORKLOAD, command: ["httpd"], ...fields }], logs: () => [] }
  expect(await ovl(["logs", name], { client })).toEqual({ status: 0, stdout: "", stderr })
})

test("logs reads this node's workload, else the only one of the name, and says which nodes it could not ask", async () => {
  const on = (node: string) => ({ ...WORKLOAD, command: ["httpd"], node })
  const problems = [{ code: "workload_node_silent", message: "n9 is down", hint: "ovl node ls" }]
  const logsWith = (own: object[], workloads: object[]) => {
    const logs = (_: string, { node = "here" }) => [Buffer.from(node)]
    return ovl(line("logs web"), {
      client: { workloads: () => own, clusterWorkloads: async () => ({ workloads, problems }), logs },
    })
  }
  expect(await logsWith([on("n1")], [on("n2")])).toEqual({ status: 0, stdout: "here", stderr: "" })
  expect(await logsWith([], [on("n2")])).toEqual({
    status: 0,
    stdout: "n2",
    stderr: expect.stringContaining("n9 is down"),
  })
  expect(await logsWith([], [on("n2"), on("n3")])).toEqual({
    status: 3,
    stdout: "",
    stderr: expect.stringContaining("each of n2, n3"),
  })
})

test("ps --all-nodes has the node of each, and is degraded without the answer of one", async () => {
  const psWith = (problems: object[]) =>
    ovl(line("ps --all-nodes"), {
      client: { clusterWorkloads: () => ({ workloads: [{ ...WORKLOAD, node: "n2" }], problems }) },
    })
  expect(await psWith([])).toEqual({ status: 0, stdout: expect.stringMatching(/NAME +NODE.*web +n2 /s), stderr: "" })
  expect(await psWith([{ message: "n9 is down", hint: "" }])).toMatchObject({
    status: 7,
    stderr: expect.stringContaining("n9 is down"),
  })
})

test("--json and --follow exclude each other", async () => {
  const outcome = await ovl(line("logs -f --json web"))
  expect([outcome.status, JSON.parse(outcome.stderr).error.code]).toEqual([2, "json_endless"])
})

test("stop, rm and detach take several names", async () => {
  const asked: string[] = []
  const client = {
    stopWorkload: (name: string, { graceMs }: { graceMs: number }) => void asked.push(`stop ${name} ${graceMs}`),
    removeWorkload: (name: string, { force }: { force: boolean }) => void asked.push(`rm ${name} ${force}`),
    detach: (name: string) => void asked.push(`detach ${name}`),
  }
  expect((await ovl(line("stop a b"), { client })).stdout).toBe("a\nb\n")
  await ovl(line("stop --grace 1m a"), { client })
  await ovl(line("rm -f a"), { client })
  await ovl(line("detach a"), { client })
  expect(asked).toEqual(["stop a undefined", "stop b undefined", "stop a 60000", "rm a true", "detach a"])
})

test("attach sends an absolute path or a bare name, and only given options", async () => {
  const asked: unknown[] = []
  const client = {
    attach: (spec: unknown) => {
      asked.push(JSON.parse(JSON.stringify(spec)))
      return ENDPOINT
    },
  }
  const outcome = await ovl(line("attach --network red --netns ns/h1"), { client })
  expect(outcome).toEqual({ status: 0, stdout: "namespace_01\n", stderr: "" })
  await ovl(line("attach --network red --netns h1"), { client })
  await ovl(line("attach --network red --pid 42 --name h1 --ifname eth3 --ip 10.65.10.9 --egress"), { client })
  expect(asked).toEqual([
    { network: "red", netns: "/home/user/ns/h1" },
    { network: "red", netns: "h1" },
    { network: "red", pid: 42, name: "h1", ifname: "eth3", ip: "10.65.10.9", egress: true },
  ])
})

test("with --json, a failure hides a token and is still JSON", async () => {
  const secret = "zoekgl1-IJ6R4tLwuLXJHGyPCL4JPmJp"
  const token = `ovl2.${"A".repeat(43)}.0123456789ab.${secret}`
  const stopWorkload = (name: string) => {
    throw new OvlError("workload_not_found", `no workload ${name}\n${secret}`)
  }
  const { stdout, stderr } = await ovl(["stop", "--json", token], { client: { stopWorkload } })
  expect(stdout + stderr).not.toContain(secret)
  const error = { message: "no workload [token:0123456789ab]\n[secret]" }
  expect(JSON.parse(stderr)).toMatchObject({ error })
  expect(JSON.parse(stdout).failed).toMatchObject([{ name: "[token:0123456789ab]", error }])
})
