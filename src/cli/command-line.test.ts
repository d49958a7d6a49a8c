import { describe, expect, test } from "bun:test"
import type { Client, DaemonAddress } from "../client/client.ts"
import { OvlError } from "../base/errors.ts"
import { BrokenPipe } from "./io/io.ts"
import { ovl } from "./testing.ts"

const GONE = new OvlError("network_not_found", "network grey: there is none of that name", {
  hint: "`ovl network ls` lists them",
})

describe("errors", () => {
  test("message and hint on stderr", async () => {
    const outcome = await ovl(["network", "rm", "grey"], { client: { "remove networks": () => Promise.reject(GONE) } })
    expect(outcome).toEqual({
      status: 3,
      stdout: "",
      stderr: "ovl: network grey: there is none of that name\nhint: `ovl network ls` lists them\n",
    })
  })

  test("errors as JSON", async () => {
    const client = { "get networks": () => Promise.reject(GONE) }
    const outcome = await ovl(["--json", "network", "inspect", "grey"], { client })
    expect(JSON.parse(outcome.stderr)).toEqual({
      error: {
        code: "network_not_found",
        message: "network grey: there is none of that name",
        hint: "`ovl network ls` lists them",
      },
    })
    expect(outcome.status).toBe(3)
  })

  test("errors as JSON for an invalid line", async () => {
    for (const words of [
      ["--json", "netwrok"],
      ["network", "ls", "--json", "--frob"],
      ["run", "--json"],
    ]) {
      const outcome = await ovl(words)
      expect(outcome.status).toBe(2)
      expect(Object.keys(JSON.parse(outcome.stderr).error)).toEqual(["code", "message", "hint"])
    }
  })

  test("unexpected errors are reported as a bug", async () => {
    const broken = () => Promise.reject(new TypeError("x is undefined"))
    const outcome = await ovl(["status"], { client: { status: broken } })
    expect(outcome.stderr).toBe("ovl: internal error: x is undefined\nhint: this is a bug in ovl; -v shows details\n")
    expect(outcome.status).toBe(1)
  })

  test.each([
    ["failed", 1],
    ["usage", 2],
    ["invalid", 2],
    ["not_found", 3],
    ["conflict", 4],
    ["unauthorized", 5],
    ["forbidden", 5],
    ["unavailable", 6],
  ] as const)("%s exits with %d", async (kind, status) => {
    const failing = () => Promise.reject(OvlError.received({ code: "any_code", message: "what: why", kind }))
    expect((await ovl(["status"], { client: { status: failing } })).status).toBe(status)
  })

  test("colour only on a terminal, and not with NO_COLOR or --no-color", async () => {
    expect((await ovl(["frob"], { terminal: true })).stderr).toContain("\x1b[")
    expect((await ovl(["frob"], { terminal: true, env: { NO_COLOR: "1" } })).stderr).not.toContain("\x1b[")
    expect((await ovl(["frob", "--no-color"], { terminal: true })).stderr).not.toContain("\x1b[")
    expect((await ovl(["frob"])).stderr).not.toContain("\x1b[")
  })

  test("a closed pipe is not an error", async () => {
    const client = {
      workloads: () => [{ id: "1", name: "web", command: ["httpd"] }],
      logs: () => {
        throw new BrokenPipe()
      },
    }
    expect(await ovl(["logs", "web"], { client })).toEqual({ status: 0, stdout: "", stderr: "" })
  })
})

describe("invalid command lines", () => {
  test.each([
    ["netwrk ls", "ovl: netwrk: unknown command", "hint: did you mean `ovl network ls`?"],
    ["network creat red", "ovl: network creat: unknown command", "hint: did you mean `ovl network create`?"],
    ["frobnicate", "ovl: frobnicate: unknown command", "hint: `ovl --help` lists the commands"],
    [
      "network",
      "ovl: network: a command is missing",
      "hint: choose one of create, ls, inspect, update, rm, prune, connect, disconnect",
    ],
    ["--frob status", "ovl: unknown option --frob", "hint: `ovl --help` lists the options"],
    ["status --frob", "ovl: status: unknown option --frob", "hint: `ovl status --help` lists the options"],
    [
      "network create r --subent x",
      "ovl: network create: unknown option --subent",
      "hint: did you mean --subnet? `ovl network create --help` lists the options",
    ],
    [
      "network ls red",
      'ovl: network ls: unexpected argument "red"',
      "hint: `ovl network ls --help` shows the arguments",
    ],
    [
      "network rm",
      "ovl: network rm: NAME is missing",
      "hint: NAME is a network's name or id: ovl network rm red green",
    ],
    ["network create r --vni x", 'ovl: --vni: "x" is not a whole number', "hint: write it in decimal digits"],
    ["network create r --label x", 'ovl: --label: "x" has no value', "hint: write KEY=VALUE"],
    ["network create r -d bridge", 'ovl: -d: "bridge" is not one of overlay', "hint: choose overlay"],
    ["status --socket", "ovl: --socket: the option requires a value (PATH)", "hint: write --socket PATH"],
  ])("ovl %s", async (line, message, hint) => {
    expect(await ovl(line.split(" "))).toEqual({ status: 2, stdout: "", stderr: `${message}\n${hint}\n` })
  })

  test("an empty argument", async () => {
    const outcome = await ovl(["network", "rm", ""])
    expect(outcome.stderr).toBe(
      "ovl: network rm: an argument is empty\nhint: an unset variable in a script is a common cause\n",
    )
    expect(outcome.status).toBe(2)
  })
})

describe("--tenant", () => {
  async function tenantOfCall(line: string, env = {}): Promise<string | undefined> {
    let tenant: string | undefined
    const of = (name: string) => {
      tenant = name
      return daemon
    }
    const daemon: Client = { of, list: () => [] } as unknown as Client
    expect((await ovl(line.split(" "), { daemon, env })).status).toBe(0)
    return tenant
  }

  test("stands before or after the command, or in a variable", async () => {
    expect(await tenantOfCall("network ls")).toBeUndefined()
    expect(await tenantOfCall("--tenant acme network ls")).toBe("acme")
    expect(await tenantOfCall("rule ls --tenant acme", { OVL_TENANT: "blue" })).toBe("acme")
    expect(await tenantOfCall("service ls", { OVL_TENANT: "blue" })).toBe("blue")
    expect(await tenantOfCall("network ls --all-tenants", { OVL_TENANT: "blue" })).toBe("*")
  })

  test("is refused beside --all-tenants, and wins over its variable", async () => {
    expect((await ovl("network ls --all-tenants --tenant acme".split(" "))).stderr).toContain("cannot be combined")
    expect(await tenantOfCall("network ls --tenant acme", { OVL_NETWORK_LS_ALL_TENANTS: "true" })).toBe("acme")
  })

  test("is refused by a command that would not keep to it, which ignores the variable", async () => {
    const { status, stderr } = await ovl(["down", "--tenant", "acme"])
    expect([status, stderr.split("\n")[0]]).toEqual([2, "ovl: down: --tenant does not apply"])
    expect(await tenantOfCall("node ls", { OVL_TENANT: "blue" })).toBeUndefined()
  })

  test("token create says that the variable does not restrict the token", async () => {
    const daemon = { createToken: () => ({ token: "t" }) } as unknown as Client
    const warningOf = async (options: string) =>
      (await ovl(`token create ${options}`.split(" "), { daemon, env: { OVL_TENANT: "blue" } })).stderr
    expect(await warningOf("--access write")).toContain("for all tenants: only --tenant applies, not OVL_TENANT")
    expect(await warningOf("--limited")).toContain("for the tenant default")
    expect(await warningOf("--access write --quiet")).toContain("for all tenants")
    expect(await warningOf("--uses 1")).toContain("for all tenants")
    expect(await warningOf("--limited --tenant acme")).toBe("")
  })

  test("node update says that the variable does not limit the node", async () => {
    const daemon = { updateNode: async () => ({ name: "n2" }) } as unknown as Client
    const { stderr } = await ovl("node update n2 --access admin -q".split(" "), { daemon, env: { OVL_TENANT: "blue" } })
    expect(stderr).toContain("n2 serves all tenants: only --tenant applies, not OVL_TENANT")
  })

  test("before token create, it restricts the token", async () => {
    const specs: unknown[] = []
    const daemon = { createToken: (spec: unknown) => ({ token: String(specs.push(spec)) }) } as unknown as Client
    await ovl("--tenant acme token create --access write".split(" "), { daemon })
    expect(specs).toMatchObject([{ access: "write", tenant: "acme" }])
  })
})

test("--socket before and after the command, and the default from the run directory", async () => {
  const seen: string[] = []
  const asked = async (words: string[], env: Record<string, string> = {}) => {
    const { runCommandLine } = await import("./command-line.ts")
    const io = {
      env: { OVL_CONFIG: "/dev/null", ...env },
      stdout: () => {},
      stderr: () => {},
      makePrivate: () => {},
      stdoutIsTerminal: false,
      stderrIsTerminal: false,
      stdinIsTerminal: false,
      stdoutColumns: 80,
      listDirectory: () => [],
      readStdin: () => new Uint8Array(),
      readFile: () => new Uint8Array(),
      runProgram: () => Promise.resolve(0),
      programName: () => "ovl",
      cwd: () => "/",
      isRoot: false,
    }
    const openClient = (address: DaemonAddress) => {
      seen.push("socket" in address ? address.socket : address.url)
      return Promise.reject(new OvlError("no_daemon", "no daemon"))
    }
    expect(
      await runCommandLine(words, {
        io,
        now: () => 0,
        sleep: () => Promise.resolve(),
        openClient,
        labs: async () => [],
      }),
    ).toBe(6)
    return seen.pop()
  }
  expect(await asked(["status"])).toBe("/run/ovl/ovl.sock")
  expect(await asked(["--socket", "/a.sock", "status"])).toBe("/a.sock")
  expect(await asked(["status", "--socket=/b.sock"])).toBe("/b.sock")
  expect(await asked(["network", "--socket", "/c.sock", "ls"])).toBe("/c.sock")
  expect(await asked(["--socket", "/a.sock", "status", "--socket", "/b.sock"])).toBe("/b.sock")
  expect(await asked(["status"], { OVL_SOCKET: "/v.sock" })).toBe("/v.sock")
  expect(await asked(["status", "--run-dir", "/run/h1"])).toBe("/run/h1/ovl.sock")
  expect(await asked(["status"], { OVL_RUN_DIR: "/run/h2" })).toBe("/run/h2/ovl.sock")
})
