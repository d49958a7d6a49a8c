import { COMMANDS } from "../../all-commands.ts"
import { afterAll, beforeAll, expect, test } from "bun:test"
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { configKeys } from "../../parse/config-file.ts"
import { parseConfiguration } from "../../parse/parse-config.ts"
import { ovl } from "../../testing.ts"

let dir: string
let file: string

beforeAll(() => {
  dir = mkdtempSync(join(tmpdir(), "ovl-config-"))
  file = join(dir, "config.yaml")
  writeFileSync(file, "name: swarm-01\nsession-ttl-min: 1m\nnetwork:\n  create:\n    mtu: 1400\n    label: {team: a}\n")
})
afterAll(() => rmSync(dir, { recursive: true }))

async function rows(words: string[], env: Record<string, string> = {}): Promise<string[]> {
  const { stdout } = await ovl(["config", "show", "--config", file, "--origin", ...words], { env })
  return stdout
    .trim()
    .split("\n")
    .map((line) => line.replace(/ {2,}/g, " | ").replace(file, "FILE"))
}

test("--origin shows the line, a variable, a line of the file, or default", async () => {
  const shown = await rows(["--run-dir", "/tmp/run"], { OVL_HTTP: "off", OVL_TOKEN: "ovl1.secret" })
  expect(shown).toContain("run-dir | /tmp/run | --run-dir | --run-dir | OVL_RUN_DIR")
  expect(shown).toContain("http | off | OVL_HTTP | --http | OVL_HTTP")
  expect(shown).toContain("name | swarm-01 | FILE:1 | --name | OVL_NAME")
  expect(shown).toContain("session-ttl-min | 1m | FILE:2 | --session-ttl-min | OVL_SESSION_TTL_MIN")
  expect(shown).toContain("bind | 0.0.0.0:8300 | default | --bind | OVL_BIND")
  expect(shown).toContain("token | (hidden) | OVL_TOKEN | --token | OVL_TOKEN")
  expect(shown).toContain("network.create.label | team=a | FILE:6 | --label | OVL_LABEL")
  expect(shown.filter((row) => row.startsWith("network."))).toHaveLength(2)
  expect((await rows(["--all"])).filter((row) => row.startsWith("network.")).length).toBeGreaterThan(5)
})

test("the output is an equivalent configuration file without secrets", async () => {
  const shown = async (env: Record<string, string>, from = file) =>
    (await ovl(["config", "show", "--config", from], { env: { OVL_TOKEN: "ovl1.secret", ...env } })).stdout
  const text = await shown({ OVL_BIND: "192.0.2.1:8300" })
  expect(text).not.toContain("token")
  expect((await parseConfiguration("c.yaml", text, configKeys(COMMANDS))).get("bind")?.texts).toEqual([
    "192.0.2.1:8300",
  ])
  const copy = join(dir, "copy.yaml")
  writeFileSync(copy, text)
  expect(await shown({}, copy)).toBe(text)
})

test("--all prints a valid file without flags of single commands", async () => {
  const { stdout } = await ovl(["config", "show", "--all"], { env: { OVL_FORCE: "1" } })
  const found = parseConfiguration("c.yaml", stdout, configKeys(COMMANDS))
  expect(found.get("token.create.ttl")?.texts).toEqual(["24h"])
  const flags = [...found.keys()].filter((key) => key.includes(".") && configKeys(COMMANDS).get(key)?.kind === "flag")
  expect(flags).toEqual([])
  const json = JSON.parse((await ovl(["config", "show", "--all", "--json"])).stdout)
  expect(json.find((each: { key: string }) => each.key === "down.all")).toMatchObject({
    value: false,
    origin: "default",
  })
})

test("a wrong value is an error", async () => {
  const wrong = await ovl(["config", "show"], { env: { OVL_SESSION_TTL_MIN: "soon" } })
  expect([wrong.status, wrong.stdout]).toEqual([2, ""])
  expect(wrong.stderr).toContain('OVL_SESSION_TTL_MIN: "soon" is not a duration')
})

test("--json has key, variable, value and origin", async () => {
  const { stdout } = await ovl(["config", "show", "--config", file, "--json"])
  expect(JSON.parse(stdout).find((each: { key: string }) => each.key === "name")).toEqual({
    key: "name",
    option: "name",
    variable: "OVL_NAME",
    value: "swarm-01",
    origin: "file",
    source: `${file}:1`,
  })
})
