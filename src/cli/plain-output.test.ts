import { expect, test } from "bun:test"
import { OvlError } from "../base/errors.ts"
import { Client } from "../client/client.ts"
import { KvClient } from "../client/kv.ts"
import { ENDPOINT, NODE, RED, STATUS, TOKEN, WORKLOAD } from "./commands/fixtures.ts"
import { type Command, nameOf } from "./command.ts"
import { COMMANDS } from "./all-commands.ts"
import { doctorText } from "./commands/diagnostics/doctor.ts"
import { styleFor } from "./render/style.ts"
import { callsOf, type FakeWorld, ovl } from "./testing.ts"
import { nextTurn } from "../../test/support/wait.ts"

/** The commands that are not tested: `doctor` reads this machine instead of the client, and `kv watch` never ends. */
const APART = ["doctor", "kv watch"]

/** Untrusted text with a terminal escape code, which no command may print unescaped. */
const HOSTILE = "\x1b[31mred"

const ANSWERS: Record<string, unknown> = {
  list: [],
  networks: [RED],
  network: { ...RED, labels: { a: HOSTILE } },
  createNetwork: RED,
  endpoints: [ENDPOINT],
  endpoint: ENDPOINT,
  attach: ENDPOINT,
  connect: ENDPOINT,
  nodes: [NODE, { ...NODE, name: "swarm-02", state: "failed", version: HOSTILE }],
  node: NODE,
  status: {
    ...STATUS,
    health: "degraded",
    problems: [{ code: "voter_lost", message: HOSTILE, hint: HOSTILE, level: "error" }],
  },
  tokens: [TOKEN],
  createToken: { ...TOKEN, token: "ovl1.x" },
  workloads: [WORKLOAD],
  run: { workload: WORKLOAD, enter: {} },
  raft: { servers: [] },
  transferLeader: { leader: "swarm-02" },
}
/** Matches the names of the client's methods that resolve to nothing. */
const DONE = /^(remove|detach|disconnect|leave|stop|restore)/

function scripted(prototype: object): Record<string, () => unknown> {
  // The method `of` asks nothing of the daemon, so the fake client has its own.
  const names = Object.getOwnPropertyNames(prototype).filter((name) => name !== "constructor" && name !== "of")
  const methods = names.map((name) => [name, () => (STREAMS.includes(name) ? stream(name) : asked(name))])
  const lists = LISTED.map((plural) => [`list ${plural}`, () => asked(plural)])
  return Object.fromEntries([...methods, ...lists])
}

const LISTED = ["networks", "endpoints", "nodes", "tokens"]
const STREAMS = ["logs", "capture", "events", "pingLines", "entries"]

async function* stream(name: string): AsyncGenerator<unknown> {
  yield answer(name)
}

async function asked(name: string): Promise<unknown> {
  return answer(name)
}

function answer(name: string): unknown {
  if (Object.hasOwn(ANSWERS, name)) return ANSWERS[name]
  if (DONE.test(name)) return undefined
  throw new OvlError("no_daemon", `cannot reach the daemon: ${HOSTILE}`, { hint: "start it" })
}

const lines: [string, string[]][] = COMMANDS.filter((command) => !APART.includes(nameOf(command))).flatMap((command) =>
  callsOfCommand(command).map((call): [string, string[]] => [call.join(" "), call]),
)

function callsOfCommand(command: Command): string[][] {
  const calls = command.examples.flatMap(({ line }) => callsOf(line))
  const own = calls.filter((call) => command.path.every((word, at) => call[at] === word))
  const quick = own.filter((call) => !call.some((word) => /^(-\w*f|--follow|-it)$/.test(word)))
  return [...quick, [...command.path, "--help"]]
}

const world = (more: FakeWorld): FakeWorld => ({
  client: scripted(Client.prototype),
  kv: scripted(KvClient.prototype),
  ...more,
})

test.each(lines)("no escape codes in a pipe or without colour: ovl %s", async (_, call) => {
  const piped = await ovl(call, world({}))
  expect(piped.stdout + piped.stderr).not.toContain("\x1b")
  const noColor = await ovl(call, world({ terminal: true, env: { NO_COLOR: "1" } }))
  expect(noColor.stdout + noColor.stderr).not.toContain("\x1b")
  const option = await ovl(["--no-color", ...call], world({ terminal: true }))
  expect(option.stdout + option.stderr).not.toContain("\x1b")
})

test.each(lines)("with -q stderr has only errors, on a terminal too: ovl %s", async (_, call) => {
  const { stderr } = await ovl(["-q", "--no-color", ...call], world({ terminal: true }))
  for (const line of stderr.trimEnd().split("\n")) expect(line).toMatch(/^($|ovl: |hint: |more: |\{"error":)/)
})

test("no progress output in a pipe", async () => {
  const slow: FakeWorld = { client: { "create networks": () => nextTurn().then(() => RED) } }
  const call = ["network", "create", "red"]
  expect((await ovl(call, slow)).stderr).toBe("")
  expect((await ovl(call, { ...slow, terminal: true })).stderr).toContain("creating network red")
  expect((await ovl([...call, "-q"], { ...slow, terminal: true })).stderr).toBe("")
  expect((await ovl([...call, "--json"], { ...slow, terminal: true })).stderr).toBe("")
})

test("colour on a terminal, but no escape codes of foreign text", async () => {
  const { stdout } = await ovl(["status"], world({ terminal: true }))
  expect(stdout).toContain("\x1b[")
  expect(stdout).not.toContain(HOSTILE)
  const view = { checks: [], passed: 0, warnings: 0, failed: 1, skipped: 0, removed: [] }
  expect(doctorText(view, styleFor(true, true, {}), true)).not.toContain("\x1b")
  expect(doctorText(view, styleFor(true, false, {}), true)).toContain("\x1b")
})

test("a terminal gets no control character of a text that a command prints as it is", async () => {
  const metrics = () => `red ${HOSTILE} \x9b8m \u202e\n`
  const { stdout } = await ovl(["metrics"], { client: { metrics }, terminal: true })
  expect(stdout).toBe("red \\x1b[31mred \\x9b8m \\u202e\n")
})

test("JSON has a terminal's controls only as escapes, in results and in errors", async () => {
  const text = "\x1b\x7f\x9b\u061c\u202e"
  const shown = await ovl(["node", "inspect", "far"], { client: { "get nodes": () => ({ text }) } })
  const fail = () => Promise.reject(new OvlError("no_daemon", text))
  const failed = await ovl(["--json", "status"], { client: { status: fail } })
  expect(shown.stdout + failed.stderr).toMatch(/^[\n -~]+$/)
  expect([JSON.parse(shown.stdout).text, JSON.parse(failed.stderr).error.message]).toEqual([text, text])
})

test("status marks a backup that is outdated", async () => {
  const problems = [{ code: "backup_outdated", message: "", hint: "", level: "warning" }]
  const status = () => ({ ...STATUS, lastBackup: "2026-01-31T12:00:00.000Z", problems })
  expect((await ovl(["status"], { client: { status } })).stdout).toMatch(/^backup +saved .*, outdated$/m)
})
