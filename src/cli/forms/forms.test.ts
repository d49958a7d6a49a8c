/**
 * Checks that all commands accept the same ways to write a network, a lab or a port. The cases follow from the table of
 * commands and their examples, so that a new command is checked too.
 */
import { describe, expect, test } from "bun:test"
import { Client } from "../../client/client.ts"
import { KvClient } from "../../client/kv.ts"
import { formatPortMapping } from "../../model/ports/port-mapping-text.ts"
import { parsePortMapping } from "../../model/ports/port-mapping.ts"
import { COMMANDS, commandAt } from "../all-commands.ts"
import { type Command, nameOf, SAME_VERBS } from "../command.ts"
import { ENDPOINT, RED } from "../commands/fixtures.ts"
import { findCommand } from "../find-command.ts"
import { commandPage } from "../help/pages.ts"
import type { Argument, Option } from "../option.ts"
import { bindArguments } from "../parse/bind-arguments.ts"
import { styleFor } from "../render/style.ts"
import { callsOf, fakeRuntime, needsRealHost, ovl } from "../testing.ts"
import type { KnownLabs } from "./lab.ts"
import { withDeclaredPorts } from "./port.ts"
import { readLine } from "./read-line.ts"

const FILES = {
  "/labs/mine.yaml": "name: mine\nnodes: {n1: }\n",
  "broken.yml": "name: mine\nnodes: {n1: \n",
  "nameless.yaml": "nodes:\n",
  Labfile: "name: mine\n",
  shop: "#!/bin/sh\n",
}
const LABS: KnownLabs = {
  names: () => ["mine", "n1", "piped"],
  hostsAndWorkloads: (lab) => (lab === "mine" ? ["n1"] : []),
  file: (lab) => (lab === "mine" ? "/labs/mine.yaml" : null),
}

/** Parses `words` as the command's line, and returns the options and arguments that the command would get. */
async function meaning(command: Command | string, ...words: string[]) {
  const found = typeof command === "string" ? commandAt(command.split(" "))! : command
  const line = await readLine(found, words, fakeRuntime({ files: FILES }, {}).io, LABS)
  const options = Object.fromEntries([...line.options].map(([name, { texts }]) => [name, texts]))
  return { options, arguments: await bindArguments(found, line) }
}

/** Returns a sample value for each of the command's arguments. */
function wordsFor(command: Command): string[] {
  return Object.values(command.arguments).map(({ choices }, at) => choices?.[0] ?? `word${at}`)
}

function where(isWanted: (command: Command) => boolean): [string, Command][] {
  return COMMANDS.filter(isWanted).map((command) => [nameOf(command), command])
}

const isNetwork = ({ format, suggests }: Argument) => /^(new )?network$/.test(String(format ?? suggests))

test("what help calls a network, a lab, a port or a length of time is declared as one", () => {
  for (const command of COMMANDS)
    for (const [key, each] of [...Object.entries<Option>(command.options), ...Object.entries(command.arguments)]) {
      const shown = "value" in each ? each.value : "name" in each ? each.name : ""
      const what = `${nameOf(command)}: ${key}`
      if (/^NET(WORK)?$/.test(shown) || key === "network") expect(each.format, what).toBe("network")
      if (shown === "LAB" || each.format === "lab") expect([key, each.format], what).toEqual(["name", "lab"])
      if (/^(ports?|publish|expose|.*-port)$/.test(key)) expect(each.format, what).toMatch(/port/)
      if ("kind" in each && each.kind === "duration") expect(shown, what).toBe("DURATION")
    }
})

describe("a network", () => {
  test.each(where((command) => Object.values(command.arguments).some(isNetwork)))(
    "ovl %s takes --network in place of its argument, and help shows only the argument",
    async (_, command) => {
      const at = Object.values(command.arguments).findIndex(isNetwork)
      const words = wordsFor(command)
      const declared = await meaning(command, ...words.with(at, "red"))
      expect(await meaning(command, ...words.toSpliced(at, 1), "--network", "red")).toEqual(declared)
      expect(await meaning(command, "--network=red", ...words.toSpliced(at, 1))).toEqual(declared)
      expect(commandPage(command, styleFor(false, true, {}))).not.toContain("--network NET")
    },
  )

  // A command that takes a list of names or a program would read a further word as part of it, not as a network.
  const hasFixedCount = (command: Command) =>
    Object.values(command.arguments).every(({ takes = "one" }) => takes === "one")
  test.each(where((command) => "network" in command.options && hasFixedCount(command)))(
    "ovl %s takes a last argument in place of --network",
    async (_, command) => {
      const words = wordsFor(command)
      expect(await meaning(command, ...words, "red")).toEqual(await meaning(command, ...words, "--network", "red"))
      await expect(meaning(command, ...words, "red", "--network", "blue")).rejects.toMatchObject({ exitStatus: 2 })
    },
  )

  const isOnNetwork = (command: Command) =>
    /^(service|endpoint)$/.test(Object.values(command.arguments)[0]?.format ?? "")
  test.each(where((command) => isOnNetwork(command) && !("network" in command.options)))(
    "ovl %s takes --network, by name or id, in place of NAME.NETWORK",
    async (_, command) => {
      const others = [...wordsFor(command).slice(1), ...("select" in command.options ? ["--select", "any"] : [])]
      const requestsOf = async (...words: string[]) => {
        const requests: unknown[] = []
        const daemon = answering((method, ...args) => (args[0] === "networks" ? RED : requests.push([method, ...args])))
        await ovl([...command.path, ...words, ...others], { daemon })
        return requests
      }
      const declared = await requestsOf("web.red")
      expect(JSON.stringify(declared)).toContain("web.red")
      expect(await requestsOf("web", "--network", RED.id)).toEqual(declared)
      expect(await requestsOf("web.red", "--network", "red")).toEqual(declared)
      if (!hasFixedCount(command)) return
      const words = wordsFor(command)
      expect(await meaning(command, ...words, "red")).toEqual(await meaning(command, ...words, "--network", "red"))
    },
  )

  test("after --all-pairs, twice, and not from a variable", async () => {
    expect(await meaning("ping", "--all-pairs", "--network", "red")).toEqual(
      await meaning("ping", "--all-pairs", "red"),
    )
    expect((await ovl(["flows", "red", "--network", "blue"])).stderr).toContain("flows: takes only one network")
    const queries: unknown[] = []
    const client = { "list rules": async (query: unknown) => queries.push(query) && [] }
    await ovl(["rule", "ls"], { client, env: { OVL_NETWORK: "red" } })
    expect(queries).toEqual([{ network: undefined }])
    expect((await ovl(["network", "rm"], { env: { OVL_NETWORK: "red" } })).status).toBe(2)
  })
})

describe("a lab", () => {
  const FORMS = [["mine"], ["/labs/mine.yaml"], ["--name", "mine"], ["--name", "/labs/mine.yaml"]]
  // `lab run` always starts a new lab.
  const isOfLab = ({ path, options }: Command) =>
    (path[0] === "lab" && path[1] !== "run") || options.name?.format === "lab"

  test.each(where((command) => isOfLab(command) && !("file" in command.arguments)))(
    "ovl %s takes its name and its file, bare and after --name",
    async (_, command) => {
      const words = wordsFor(command)
      const declared = await meaning(command, "--name", "mine", ...words)
      expect(declared.options.name).toEqual(["mine"])
      for (const form of [...FORMS, ["broken.yml"], ["--name", "Labfile"]])
        expect(await meaning(command, ...form, ...words), form.join(" ")).toEqual(declared)
    },
  )

  test.each(where((command) => isOfLab(command) && "file" in command.arguments))(
    "ovl %s takes a running lab in place of its file",
    async (_, command) => {
      for (const form of FORMS)
        expect((await meaning(command, ...form)).arguments, form.join(" ")).toEqual({ file: "/labs/mine.yaml" })
      await expect(meaning(command, "piped")).rejects.toMatchObject({
        hint: expect.stringContaining("FILE --name piped"),
      })
    },
  )

  test("released lines keep their meaning", async () => {
    expect(await meaning("lab exec", "n1", "ip", "link")).toEqual({
      options: {},
      arguments: expect.objectContaining({ command: ["ip", "link"] }),
    })
    expect(await meaning("lab up", "--name", "second")).toEqual({ options: { name: ["second"] }, arguments: {} })
    // `shop` stays a lab's name, although an unrelated file has that name too.
    expect((await meaning("lab down", "--name", "shop")).options).toEqual({ name: ["shop"] })
    expect((await meaning("lab up", "Labfile", "--name", "mine")).arguments).toEqual({ file: "Labfile" })
  })

  test("OVL_NAME replaces the name in a file, as it does for lab up", async () => {
    const { io } = fakeRuntime({ files: FILES, env: { OVL_NAME: "job-7" } }, {})
    const nameIn = async (...words: string[]) =>
      (await readLine(commandAt(["lab", "down"])!, words, io, LABS)).options.get("name")?.texts
    expect(await nameIn("/labs/mine.yaml")).toEqual(["job-7"])
    expect(await nameIn("--name", "/labs/mine.yaml")).toEqual(["job-7"])
    expect(await nameIn("/labs/mine.yaml", "--name", "second")).toEqual(["second"])
    expect(await nameIn("mine")).toEqual(["mine"])
  })

  test("a copy of a file, two labs, a missing file and one without a name", async () => {
    expect((await meaning("lab down", "/labs/mine.yaml", "--name", "second")).options).toEqual({ name: ["second"] })
    await expect(meaning("lab down", "mine", "--name", "piped")).rejects.toMatchObject({ code: "options_conflict" })
    await expect(meaning("lab down", "gone.yaml")).rejects.toMatchObject({ code: "file_not_found" })
    await expect(meaning("lab down", "nameless.yaml")).rejects.toMatchObject({
      hint: expect.stringContaining("--name"),
    })
  })
})

describe("a port", () => {
  const PUBLISHED = ["8080:80", "[::1]:8080:80", "127.0.0.1:5300:53/udp", "9000-9009:9000-9009"].map(parsePortMapping)
  /** For each format of port options, maps a port as commands print it to the value that the option gets. */
  const READINGS: Record<string, Record<string, string>> = {
    port: { "80/tcp": "80/tcp", "53:5353/udp": "53/udp", "0.0.0.0:8080->80/tcp": "80/tcp" },
    "tcp port": { "80/tcp": "80", "80:8080/tcp": "80", "[::]:8080->80/tcp": "80" },
    "service port": { "80:8080/tcp, 53/udp": "80:8080/tcp, 53/udp", "0.0.0.0:8080->80/tcp": "80/tcp" },
  }
  const options = COMMANDS.flatMap((command) =>
    Object.entries(command.options).flatMap(([name, { format = "" }]) =>
      /port/.test(format) ? [[nameOf(command), name, format, command] as const] : [],
    ),
  )

  test.each(options)("ovl %s --%s takes what other commands print", (_, name, format, command) => {
    const read = (text: string) =>
      withDeclaredPorts(command.options, new Map([[name, { name, given: name, texts: [text] }]]), () => {}).get(name)!
        .texts[0]!
    if (format === "port mapping")
      expect(PUBLISHED.map((each) => parsePortMapping(read(formatPortMapping(each))))).toEqual(PUBLISHED)
    else for (const [printed, meant] of Object.entries(READINGS[format]!)) expect(read(printed)).toBe(meant)
  })

  test("trace takes icmp, and says which port of a pair it takes", async () => {
    const requests: unknown[] = []
    const client = { trace: async (request: unknown) => requests.push(request) && { hops: [], warnings: [] } }
    await ovl(["trace", "a", "b", "--port", "icmp"], { client })
    const { stderr } = await ovl(["trace", "a", "b", "--port", "80:8080/tcp"], { client })
    expect(requests).toEqual([
      { from: "a", to: "b" },
      { from: "a", to: "b", port: 80 },
    ])
    expect(stderr).toBe("warning: --port 80:8080/tcp: it is read as 80/tcp\n")
  })
})

test.each(where(({ path }) => path.length > 1 && SAME_VERBS.flat().includes(path.at(-1)!)))(
  "ovl %s is found by each verb that means the same",
  async (name, { path }) => {
    for (const verb of SAME_VERBS.find((verbs) => verbs.includes(path.at(-1)!))!)
      expect(await findCommand(path.with(-1, verb))).toMatchObject({ command: { path: name.split(" ") } })
  },
)

/** A client whose methods all resolve to what `answer` returns. */
function answering(answer: (method: string, ...args: unknown[]) => unknown): Client {
  const methodsOf = (prototype: object) =>
    Object.fromEntries(
      Object.getOwnPropertyNames(prototype).map((name) => [name, async (...args: unknown[]) => answer(name, ...args)]),
    )
  const client = { ...methodsOf(Client.prototype), kv: methodsOf(KvClient.prototype), of: () => client }
  return client as unknown as Client
}

describe("--json", () => {
  const daemon = answering((method) => (method === "list" ? [] : { ...ENDPOINT, ...RED }))

  test.each(where((command) => !command.isStream && !needsRealHost(command)))(
    "each example of ovl %s prints one document, or an error",
    async (_, { path, examples }) => {
      const calls = examples.flatMap(({ line }) => callsOf(line))
      for (const call of calls.filter((each) => path.every((word, at) => each[at] === word) && !each.includes("-f"))) {
        const { status, stdout, stderr } = await ovl(["--json", ...call], { daemon })
        if (status === 0 || stdout !== "") expect(() => JSON.parse(stdout), call.join(" ")).not.toThrow()
        else expect(stderr, call.join(" ")).toContain('{"error":')
      }
    },
  )

  test("only these commands may print none", () => {
    expect(
      where(({ isStream }) => isStream === true)
        .map(([name]) => name)
        .sort(),
    ).toEqual([
      "capture",
      "completion",
      "events",
      "exec",
      "join",
      "kv watch",
      "lab exec",
      "lab logs",
      "lab run",
      "logs",
      "run",
      "serve",
    ])
  })

  test("a command that has written nothing says that it is done", async () => {
    const command = commandAt(["network", "disconnect"])!
    const { run } = command
    command.run = async () => {}
    try {
      expect(JSON.parse((await ovl(["network", "disconnect", "red", "web", "--json"])).stdout)).toEqual({ ok: true })
      expect((await ovl(["network", "disconnect", "red", "web"])).stdout).toBe("")
    } finally {
      command.run = run
    }
  })
})
