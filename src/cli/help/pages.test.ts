import { expect, test } from "bun:test"
import { TASKS } from "../command.ts"
import { summaryOf } from "./pages.ts"
import { COMMANDS } from "../all-commands.ts"
import { ovl } from "../testing.ts"

test("the first page is one screen, grouped by task", async () => {
  const { status, stdout, stderr } = await ovl([])
  expect([status, stderr]).toEqual([0, ""])
  const lines = stdout.trimEnd().split("\n")
  expect(lines.length).toBeLessThanOrEqual(40)
  for (const line of lines) expect(line.length, line).toBeLessThanOrEqual(80)
  expect(lines.filter((line) => /^[A-Z][a-z ]+$/.test(line))).toEqual([...TASKS])
  expect(
    lines
      .slice(0, 2)
      .join("\n")
      .replace(/^ovl \S+/, "ovl VERSION"),
  ).toBe(
    `ovl VERSION - overlay networks between Linux hosts
Usage: ovl COMMAND [options]; \`ovl COMMAND --help\` has options and examples`,
  )
  expect(stdout).toContain(`
Networks
  network             create, ls, inspect, update, rm, prune, connect,
                      disconnect
  endpoint            ls, inspect, rm: workload interfaces on all nodes
  service             create, ls, inspect, update, drain, rm
`)
  expect(stdout).toContain("  leave, down         Leave the cluster; remove ovl's state from this host\n")
  expect(lines.at(-1)).toBe("New here? As root: ovl lab up, then ovl lab verify.")
})

test("the first page has every command", async () => {
  const { stdout } = await ovl([])
  const rows = stdout.split("\n").flatMap((line) => /^ {2}(\S.*?) {2,}/.exec(line)?.[1]?.split(", ") ?? [])
  expect([...rows].sort()).toEqual([...new Set(COMMANDS.map(({ path }) => path[0]!))].sort())
})

test("every group has a description", () => {
  for (const { path } of COMMANDS)
    for (let length = 1; length < path.length; length++)
      expect(summaryOf(path.slice(0, length)), path.join(" ")).not.toBe("")
})

test("all ways to get help", async () => {
  const first = (await ovl([])).stdout
  for (const words of [["--help"], ["-h"], ["help"]]) expect((await ovl(words)).stdout).toBe(first)
  const verb = (await ovl(["network", "create", "--help"])).stdout
  expect(verb).toStartWith(
    "Create a network for the whole cluster and print its id.\n\nUsage: ovl network create NAME [options]\n",
  )
  for (const line of [
    "network create -h",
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
  ovl join 192.168.1.51 --token "$(ssh swarm-01 ovl token create --join-only)"

  # For one node, within ten minutes
  ovl token create --join-only --ttl 10m --uses 1

  # For a team that manages its own networks
  ovl token create --access write --tenant acme --name alice

  # For a laptop that runs only their workloads
  ovl token create --limited --tenant acme

`
  expect(before).toBe(`Create a token and print it.

Usage: ovl token create [options]

It joins nodes and opens the API; with --join-only it does only the first, with
--access only the second. It cannot be shown again, since the cluster stores
only its hash.

Options:
      --name TEXT       Whose it is or what it is for, as \`ovl token ls\` shows
                        it [OVL_TOKEN_CREATE_NAME]
      --role ROLE       Role of the nodes that join with it: client or server
                        [default client; OVL_ROLE]
      --ttl DURATION    Period of validity [default 24h; OVL_TTL]
      --uses N          Number of nodes that can join with it (default: any)
                        [OVL_USES]
      --join-only       For a join only; the API refuses it
                        [OVL_TOKEN_CREATE_JOIN_ONLY]
      --access ACCESS   For the API only, to read or to write; no node joins
                        with it [OVL_TOKEN_CREATE_ACCESS]
      --limited         For a join only; the node runs workloads of its tenants
                        and is no administrator [OVL_TOKEN_CREATE_LIMITED]
      --tenant NAME     With --access one tenant (default: all), with --limited
                        one or more (default: default) [repeatable;
                        OVL_TOKEN_CREATE_TENANT]

${examples}`)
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
    for (const line of stdout.split("Examples:")[0]!.split("\n")) expect(line.length, line).toBeLessThanOrEqual(80)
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
