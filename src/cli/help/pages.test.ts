import { expect, test } from "bun:test"
import { TASKS } from "../command.ts"
import { findCommand } from "../find-command.ts"
import { shownOptions, summaryOf } from "./pages.ts"
import { COMMANDS } from "../all-commands.ts"
import { ovl } from "../testing.ts"

const linesOf = async (...words: string[]) => (await ovl(words)).stdout.trimEnd().split("\n")
const WORDS = [...new Set(COMMANDS.map(({ path }) => path[0]!))].sort()

test.each(["-h", "--help"])("ovl %s begins with its purpose and a dozen commands that exist", async (flag) => {
  const [purpose, , common] = (await ovl([flag])).stdout.split("\n\n")
  expect(purpose).toMatch(/Docker.*Compose or Kamal/s)
  const calls = common!.match(/(?<=^ {2})\S.*?(?= {2})/gm)!
  expect(calls).toHaveLength(12)
  for (const call of calls) expect((await findCommand(call.split(" "))).type, call).toBe("command")
})

test("the complete first page has a row for every command, grouped by task", async () => {
  const lines = await linesOf("--help")
  expect(lines.filter((line) => /^[A-Z][a-z ]+:$/.test(line)).slice(1)).toEqual(TASKS.map((task) => `${task}:`))
  const rows = lines.slice(lines.indexOf(`${TASKS[0]}:`))
  expect(rows.flatMap((line) => /^ {2}(\S.*?) {2,}/.exec(line)?.[1]?.split(", ") ?? []).sort()).toEqual(WORDS)
  expect(rows).toContain("  endpoint            ls, inspect, rm: workload interfaces on all nodes")
})

test("the short first page names every command", async () => {
  const words = (await ovl(["-h"])).stdout.split("All commands:")[1]!.split(/[\s,]+/)
  expect(WORDS.filter((word) => !words.includes(word))).toEqual([])
})

test("-h of ovl, of every group and of every command fits 40 lines", async () => {
  const paths = COMMANDS.flatMap(({ path }) => path.map((_, at) => path.slice(0, at + 1).join(" ")))
  const tooLong: Record<string, number> = {}
  for (const path of new Set(["", ...paths])) {
    const lines = await linesOf(...`${path} -h`.trim().split(" "))
    // A terminal of 80 columns wraps a long example.
    const rows = lines.reduce((sum, line) => sum + Math.max(1, Math.ceil(line.length / 80)), 0)
    if (rows > 40) tooLong[path] = rows
  }
  expect(tooLong).toEqual({})
})

test("-h of every command has its purpose, an example and a pointer to --help", async () => {
  for (const { path, summary, examples } of COMMANDS) {
    const { stdout } = await ovl([...path, "-h"])
    expect(stdout.replaceAll("\n", " ")).toStartWith(summary)
    expect(stdout).toContain(examples[0]!.line)
    expect(stdout).toContain(`\`ovl ${path.join(" ")} --help\``)
  }
})

test("--help of every command has all examples, and after them each option once", async () => {
  for (const { path, examples, options } of COMMANDS) {
    const { stdout } = await ovl([...path, "--help"])
    const last = examples.at(-1)!.line
    const rest = stdout.slice(stdout.lastIndexOf(`  ${last}\n`)).split("Options of every command:")[0]!
    const listed = rest.match(/(?<=^ {2}(?:-\w, | {4})--)[\w-]+/gm) ?? []
    expect(listed.toSorted(), path.join(" ")).toEqual(Object.keys(shownOptions(options)).sort())
  }
})

test("every group has a description", () => {
  for (const { path } of COMMANDS)
    for (let length = 1; length < path.length; length++)
      expect(summaryOf(path.slice(0, length)), path.join(" ")).not.toBe("")
})

test("all ways to get help", async () => {
  expect(await linesOf()).toEqual(await linesOf("-h"))
  expect(await linesOf("help")).toEqual(await linesOf("--help"))
  for (const line of ["-h run", "run -dh", "run --frob -h"])
    expect(await linesOf(...line.split(" ")), line).toEqual(await linesOf("run", "-h"))
  const verb = (await ovl(["network", "create", "--help"])).stdout
  expect(verb).toStartWith(
    "Create a network for the whole cluster and print its id.\n\nUsage: ovl network create NAME [options]\n",
  )
  for (const line of [
    "network create -h --help",
    "help network create",
    "network --help create",
    "network create red --frob --help",
  ])
    expect([line, (await ovl(line.split(" "))).stdout]).toEqual([line, verb])
  expect((await ovl(["help", "network"])).stdout).toBe((await ovl(["network", "--help"])).stdout)
  expect((await ovl(["help", "netwrk"])).status).toBe(2)
})

test("the page of a command", async () => {
  const { stdout } = await ovl(["token", "create", "--help"])
  const [before, after] = stdout.split("Options of every command:")
  const examples = `Examples:
  # Join a second host
  ovl join 192.168.1.51 --token "$(ssh host-1 ovl token create)"

  # For one node, within ten minutes
  ovl token create --ttl 10m --uses 1

  # For a team that manages its own networks
  ovl token create --access write --tenant acme --name alice

  # For a laptop that runs only their workloads
  ovl token create --limited --tenant acme

`
  expect(before).toBe(`Create a token and print it.

Usage: ovl token create [options]

${examples}It only joins nodes; with --access it only opens the API. It cannot be shown
again, since the cluster stores only its hash.

Options:
      --name TEXT       Whose it is or what it is for, as \`ovl token ls\` shows
                        it [OVL_TOKEN_CREATE_NAME]
      --role ROLE       Role of the nodes that join with it: client or server
                        [default client; OVL_ROLE]
      --ttl DURATION    Period of validity [default 24h; OVL_TTL]
      --uses N          Number of nodes that can join with it (default: any)
                        [OVL_USES]
      --join-only       For a join only, which is the default without --access
                        [OVL_TOKEN_CREATE_JOIN_ONLY]
      --access ACCESS   For the API only, to read or to write; no node joins
                        with it [OVL_TOKEN_CREATE_ACCESS]
      --limited         For a join only; the node runs workloads of its tenants
                        and is no administrator [OVL_TOKEN_CREATE_LIMITED]
      --tenant NAME     With --access one tenant (default: all), with --limited
                        one or more (default: default) [repeatable;
                        OVL_TOKEN_CREATE_TENANT]

`)
  expect(after).toContain("--socket PATH")
})

test("usage shows options before the command to run", async () => {
  expect((await ovl(["exec", "-h"])).stdout).toContain("Usage: ovl exec [options] NAME [--] CMD...\n")
  expect((await ovl(["run", "-h"])).stdout).toContain("Usage: ovl run [options] [-- CMD...]\n")
})

test("--help after the command to run belongs to that command", async () => {
  let asked: unknown
  const client = {
    run: (spec: { command: string[] }) => {
      asked = spec.command
      return { workload: { name: "w" }, enter: {} }
    },
  }
  await ovl(["run", "-d", "--network", "red", "ping", "--help"], { client })
  expect(asked).toEqual(["ping", "--help"])
})

test("no line is longer than 80 characters, except examples", async () => {
  for (const command of COMMANDS) {
    const { stdout } = await ovl([...command.path, "--help"])
    const text = stdout.replace(/^ {2}# .*\n(.+\n)+/gm, "")
    for (const line of text.split("\n")) expect(line.length, line).toBeLessThanOrEqual(80)
  }
})

test("all ways to get the version", async () => {
  const { stdout } = await ovl(["version"])
  expect(stdout).toMatch(/^ovl \S+( \([0-9a-f]+\))?\n$/)
  for (const words of [["--version"], ["-v"], ["serve", "--version"]]) expect((await ovl(words)).stdout).toBe(stdout)
  expect(Object.keys(JSON.parse((await ovl(["version", "--json"])).stdout))).toEqual(["version", "commit", "platform"])
  expect(Object.keys(JSON.parse((await ovl(["--version", "--json"])).stdout))).toEqual([
    "version",
    "commit",
    "platform",
  ])
})
