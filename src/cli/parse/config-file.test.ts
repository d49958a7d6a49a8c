import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { COMMANDS } from "../all-commands.ts"
import { expect, test } from "bun:test"
import { configKeys, loadConfiguration } from "./config-file.ts"
import { parseConfiguration } from "./parse-config.ts"
import { DEFAULT_CONFIG } from "../global-options.ts"

async function parsed(text: string): Promise<string> {
  try {
    const found = await parseConfiguration("c.yaml", text, configKeys(COMMANDS))
    return [...found].map(([key, { texts }]) => `${key} = ${texts.join(" | ")}`).join("\n")
  } catch (error) {
    return `error: ${(error as Error).message.split("\n")[0]}`
  }
}

test("keys of the node and of single commands", async () => {
  expect(
    await parsed(`
data-dir: /srv/ovl
http: off
name: 007
network:
  create:
    mtu: 1400
    internal: true
    subnet: [10.1.0.0/24, 10.2.0.0/24]
    label:
      team: red
run:
  env:
    - A=1
    - B=2
`),
  ).toBe(
    [
      "data-dir = /srv/ovl",
      "http = off",
      "name = 007",
      "network.create.mtu = 1400",
      "network.create.internal = true",
      "network.create.subnet = 10.1.0.0/24 | 10.2.0.0/24",
      "network.create.label = team=red",
      "run.env = A=1 | B=2",
    ].join("\n"),
  )
})

test("empty files and empty values", async () => {
  expect(await parsed("")).toBe("")
  expect(await parsed("# only a comment\n")).toBe("")
  expect(await parsed("data-dir:\nnetwork:\n")).toBe("")
})

test("unknown keys are errors with their line", async () => {
  expect(await parsed("http: off\ndata-dri: /x\n")).toBe('error: cannot use c.yaml:2: unknown key "data-dri"')
  expect(await parsed("network:\n  create:\n    mut: 9\n")).toBe(
    'error: cannot use c.yaml:3: unknown key "network.create.mut"',
  )
  expect(await parsed("help: true\n")).toBe('error: cannot use c.yaml:1: unknown key "help"')
})

test("wrong types are errors with their line", async () => {
  expect(await parsed("\njson: 1\n")).toBe('error: cannot use c.yaml:2: json must be true or false, not "1"')
  expect(await parsed("network: {create: {mtu: big}}")).toBe(
    'error: cannot use c.yaml:1: network.create.mtu must be a whole number, not "big"',
  )
  expect(await parsed("data-dir:\n  - /a\n")).toBe("error: cannot use c.yaml:2: data-dir requires a single value")
  expect(await parsed("network: red\n")).toBe("error: cannot use c.yaml:1: network must be a mapping of keys to values")
  expect(await parsed("- a\n- b\n")).toBe("error: cannot use c.yaml:1: the file must be a mapping of keys to values")
})

test("YAML syntax errors have their line", async () => {
  expect(await parsed("http: off\nname: [a\n")).toStartWith("error: cannot use c.yaml:")
  expect(await parsed("http: off\nhttp: on\n")).toBe("error: cannot use c.yaml:2: Map keys must be unique")
})

test("only the default file may be missing", async () => {
  expect((await loadConfiguration(DEFAULT_CONFIG, async () => configKeys(COMMANDS))).size).toBe(0)
  await expect(loadConfiguration("/nowhere/c.yaml", async () => configKeys(COMMANDS))).rejects.toThrow(
    "cannot read /nowhere/c.yaml: there is no such file",
  )
})

test("YAML errors show the line with carets, a no-break space is named", () => {
  const error = (text: string) => {
    try {
      parseConfiguration("c.yaml", text, configKeys(COMMANDS))
      return ""
    } catch (thrown) {
      return (thrown as Error).message
    }
  }
  expect(error("http: off\nname: [a\n")).toMatch(/^cannot use c\.yaml:\d: .*\n {4}name: \[a\n {4} *\^+$/)
  expect(error("name:\u00a0swarm-01\n")).toBe(
    "cannot use c.yaml:1: a no-break space (U+00A0): write a plain space\n    name:\u00a0swarm-01\n         ^",
  )
})

test("token is an option and a command group", async () => {
  expect(await parsed("token: {create: {ttl: 1h}}")).toBe("token.create.ttl = 1h")
  expect(await parsed("token: ovl1.x")).toBe("token = ovl1.x")
})

const SAVED = "# Büro\nname: swarm-01\ndata-dir: /srv/ovl\n"

test("files with a byte order mark, with CR line ends, with null paths, and in JSON", async () => {
  const dir = mkdtempSync(join(tmpdir(), "ovl-config-"))
  try {
    const path = join(dir, "c.yaml")
    const warnings: string[] = []
    const load = (content: Uint8Array | string) => {
      writeFileSync(path, content)
      return loadConfiguration(
        path,
        async () => configKeys(COMMANDS),
        (message) => warnings.push(message),
      )
    }
    for (const content of [`\ufeff${SAVED}`, SAVED.replaceAll("\n", "\r"), SAVED.replaceAll("\n", "\r\n")])
      expect((await load(content)).get("data-dir")?.texts).toEqual(["/srv/ovl"])
    expect(warnings).toEqual([])
    await expect(load(Buffer.from(SAVED, "latin1"))).rejects.toThrow("it is not UTF-8 text")
    expect((await load("audit-log: ~\ndata-dir: ~\n")).size).toBe(0)
    expect((await load('{ // the node\n"data-dir": "$HOME/ovl" }')).get("data-dir")?.texts).toEqual(["$HOME/ovl"])
    expect(warnings.at(-1)).toStartWith(`${path}:2: data-dir: the variable $HOME is not expanded`)
  } finally {
    rmSync(dir, { recursive: true })
  }
})

test("a second document, and a command's key at the top level, are named", async () => {
  expect(await parsed("name: a\n---\nname: b\n")).toEndWith("c.yaml:2: the file must have a single YAML document")
  expect(() => parseConfiguration("c.yaml", "server: true", configKeys(COMMANDS))).toThrow(
    expect.objectContaining({ hint: expect.stringContaining('"join.server"') }),
  )
})
