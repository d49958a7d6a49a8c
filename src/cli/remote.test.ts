import { expect, test } from "bun:test"
import { COMMANDS } from "./all-commands.ts"
import { nameOf } from "./command.ts"
import type { Context } from "./context.ts"
import { refuseLocalCommand } from "./remote.ts"
import { ovl } from "./testing.ts"

const env = { OVL_API_URL: "https://192.0.2.1:8500", OVL_API_TOKEN: "t" }

function isRefused(commandName: string): boolean {
  try {
    refuseLocalCommand({ commandName, options: {}, sources: {}, origins: {} } as unknown as Context)
    return false
  } catch {
    return true
  }
}

test("every command that needs root, a lab, the run directory or the socket's path is refused", () => {
  const isOnLab = ([group, verb]: readonly string[]) => group === "lab" && verb !== "validate"
  const local = COMMANDS.filter(
    ({ run, path }) => isOnLab(path) || /requireRoot|runDir|runDaemon|settings\.socket/.test(String(run)),
  )
  expect(local.length).toBeGreaterThan(15)
  expect(local.map(nameOf).filter((name) => !isRefused(name))).toEqual([])
})

test.each(["down --all", "exec web true", "run --network red true", "raft recover --yes", "lab ls", "leave", "ui"])(
  "%s does nothing while OVL_API_URL is set",
  async (line) => {
    const { status, stderr } = await ovl(["--json", ...line.split(" ")], { env })
    expect([status, JSON.parse(stderr).error.code]).toEqual([2, "command_local"])
  },
)

test.each(["--api-url off", "--socket /s", "--run-dir /r"])("%s overrides the variable", async (option) => {
  expect((await ovl(`${option} exec web true`.split(" "), { env })).stderr).toContain("root is needed")
})

test.each([
  ["--api-url http://192.0.2.1:8500 --api-token t", "in the clear"],
  ["--api-url http://127.0.0.1.example.org --api-token t", "in the clear"],
  ["--api-url 192.0.2.1:8500", "not an https URL"],
  ["--api-url https://me:secret@192.0.2.1", "has a user"],
  ["--api-url https://192.0.2.1", "requires a token"],
  ["--api-url https://192.0.2.1 --socket /s", "cannot be combined"],
  ["--api-url https://192.0.2.1 --api-token t --api-token-file f", "only one can be used"],
  ["--api-url https://192.0.2.1 --api-token t --api-ca empty", "has no certificate"],
  ["--api-token t", "needs --api-url"],
])("%s is a usage error", async (options, why) => {
  const { status, stderr } = await ovl(`${options} status`.split(" "), { files: { empty: "" } })
  expect([status, stderr]).toEqual([2, expect.stringContaining(why)])
  expect(stderr).not.toContain("secret")
})

test("run -d passes on neither the caller's directory nor its variables", async () => {
  const specs: object[] = []
  const run = async (spec: object) => specs.push(spec) && { workload: { name: "w" } }
  await ovl("run -d --network red --workdir srv true".split(" "), { env: { ...env, PATH: "/x" }, client: { run } })
  expect(specs).toEqual([expect.objectContaining({ cwd: "/", workdir: "/srv" })])
  expect(specs[0]).not.toHaveProperty("callerEnv")
})
