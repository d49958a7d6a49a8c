/** `ovl history` and `ovl export --at` on real daemons. The undo commands run in a shell as they are printed. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import type { HistoryEntry } from "../../src/model/history/change.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { runAsPrinted } from "../support/undo.ts"

const SHOP = `name: shop
networks:
  red:
    closed: true
    rules:
      - {from: user, to: front, port: 80}
    services:
      front: {select: web, port: 80}
`

const PAIRS = `networks:
  blue: {}
  green:
    rules: [{from: a, to: b}, {from: b, to: a}]
    routes: [{to: 192.0.2.1, via: a}, {to: 192.0.2.2, via: b}]
    services: {a: {port: 80}, b: {port: 80}}
    names: {a.lan: {to: a}, b.lan: {to: b}}
`

describeAsRoot("the history of a server and a client", () => {
  let cluster: TestCluster
  let server: TestNode
  let client: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server", "client"] })
    ;[server, client] = cluster.nodes as [TestNode, TestNode]
    client.ovl("apply -", { input: SHOP })
  })
  afterAll(() => cluster.close())

  const newest = (node: TestNode, words = "history") => node.json<HistoryEntry[]>(words).at(-1)!

  test.each(["network rm red --force", "network update red --open", "rule add red --from a --to b"])(
    "%s is listed with its user and node, and its undo restores the file",
    (mistake) => {
      const before = server.ovl("export")
      client.ovl(mistake)
      const { change, command, author, undo } = newest(server, "history red")
      expect(client.ovl("history")).toContain(`by root on client\n`)
      expect({ author, past: client.ovl(`export --at ${change}`) }).toEqual({
        author: { node: "client", user: "root" },
        past: before,
      })
      runAsPrinted(client, undo!, cluster.scratch)
      expect({ command, file: server.ovl("export") }).toEqual({ command: mistake.split(" red")[0]!, file: before })
    },
  )

  test.each([
    ["rule", () => client.ovl("rule ls green -q").replaceAll("\n", " ").trim()],
    [
      "route",
      () =>
        client
          .json<{ id: string }[]>("route ls green")
          .map(({ id }) => id)
          .join(" "),
    ],
    ["service", () => "a.green b.green"],
    ["name", () => "green a.lan b.lan"],
    ["network", () => "--force green blue"],
  ])("`%s rm` of several objects is one change, and `ovl undo` takes it back", (kind, operands) => {
    client.ovl("apply -", { input: PAIRS })
    const before = { file: server.ovl("export"), change: newest(server).change! }
    client.ovl(`${kind} rm ${operands()}`)
    const removed = server.ovl("export")
    const planned = client.ovl(`undo ${before.change + 1} --dry-run`)
    expect(server.ovl("export")).toBe(removed)
    expect(client.ovl(`undo ${before.change + 1}`)).toBe(planned.replace("dry run: ", ""))
    expect({ file: server.ovl("export"), change: newest(server).change }).toEqual({
      ...before,
      change: before.change + 2,
    })
  })

  test("a time before the history is refused in one line", () => {
    const { status, stdout, stderr } = client.try("export --at 1d")
    expect({ status, stdout, stderr }).toEqual({
      status: 3,
      stdout: "",
      stderr: expect.stringMatching(/^.*the history begins at .*\n$/),
    })
  })

  test("a tenant's token is named by its id, and sees no other history", () => {
    server.ovl("tenant create acme")
    const { token, id } = server.json<{ token: string; id: string }>("token create --access write --tenant acme")
    const asTenant = (line: string) =>
      client.ovl(line, { env: { OVL_API_URL: "http://127.0.0.1:8500", OVL_API_TOKEN: token } })
    asTenant("network create blue")
    const entries: HistoryEntry[] = JSON.parse(asTenant("history --all-tenants --json"))
    expect(entries.map(({ tenant, author }) => ({ tenant, author }))).toEqual([
      { tenant: "acme", author: { node: "client", token: id } },
    ])
  })

  test("a removed tenant's networks come back", () => {
    server.ovl("tenant create gone")
    server.ovl("--tenant gone apply -", { input: SHOP })
    const before = server.ovl("--tenant gone export")
    server.ovl("tenant rm gone --force")
    runAsPrinted(server, newest(server, "--tenant gone history").undo!, cluster.scratch)
    expect(server.ovl("--tenant gone export")).toBe(before)
  })

  test("a restart keeps the history, and a restore adds a gap that earlier changes cross", async () => {
    const entries = server.json<HistoryEntry[]>("history")
    const file = server.ovl("export --at 2")
    await server.stop("SIGKILL")
    await server.resume()
    const afterRestart = server.json<HistoryEntry[]>("history")
    const backup = join(cluster.scratch, "backup")
    const key = join(cluster.scratch, "key")
    const identity = await generateIdentity()
    writeFileSync(key, identity, { mode: 0o600 })
    server.ovl(`backup save ${backup} --recipient ${await identityToRecipient(identity)}`)
    await server.stop()
    rmSync(server.dataDir, { recursive: true })
    await server.serve({ extra: ["--restore", backup, "--passphrase-file", key] })
    expect({ afterRestart, afterRestore: server.json("history"), file: server.ovl("export --at 2") }).toEqual({
      afterRestart: entries,
      afterRestore: [...entries, expect.objectContaining({ command: "gap" })],
      file,
    })
  })
})
