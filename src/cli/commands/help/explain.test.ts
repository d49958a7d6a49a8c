import { expect, test } from "bun:test"
import { allCodes } from "../../../base/codes/codes.ts"
import { ovl } from "../../testing.ts"

test("ovl explain CODE", async () => {
  expect(await ovl(["explain", "network_in_use"])).toEqual({
    status: 0,
    stderr: "",
    stdout: `network_in_use
  The network still has endpoints or services, or for a prune, rules.

Usual causes
  Workloads or services in the cluster use it; the message names some.

Remedy
  Stop or detach them (\`ovl endpoint ls --network NAME\`). \`ovl network rm
  --force\` disconnects them, and removes its services, rules and routes;
  \`--dry-run\` lists all that.

For programs
  conflict: exit status 4, HTTP 409.
`,
  })
  expect((await ovl(["explain", "voter_lost"])).stdout).toContain("an error in `ovl status`")
  expect((await ovl(["explain", "linux_enoent"])).stdout).toStartWith("linux_enoent\n  A system call failed")
})

test("all codes, in lines of at most 80 characters", async () => {
  const { stdout } = await ovl(["explain"])
  for (const code of allCodes()) expect(stdout).toContain(`\n  ${code} `)
  for (const line of stdout.split("\n")) expect(line.length, line).toBeLessThanOrEqual(80)
})

test("--json", async () => {
  expect(JSON.parse((await ovl(["explain", "no_leader", "--json"])).stdout)).toMatchObject({
    code: "no_leader",
    kinds: [{ kind: "unavailable", http: 503, exit: 6 }],
    problem: "error",
  })
  const all = JSON.parse((await ovl(["explain", "--json"])).stdout)
  expect(all.map(({ code }: { code: string }) => code)).toEqual(allCodes())
})

test("an unknown code", async () => {
  expect(await ovl(["explain", "subnet_overlaps"])).toEqual({
    status: 3,
    stdout: "",
    stderr: "ovl: explain subnet_overlaps: there is no such code\nhint: did you mean `ovl explain subnet_overlap`?\n",
  })
  expect((await ovl(["explain", "qqqqqq"])).stderr).toEndWith("hint: `ovl explain` lists all codes\n")
  expect((await ovl(["explain", "\x1b[31m"])).stderr).not.toContain("\x1b")
})

test("only -v prints the code of an error", async () => {
  expect((await ovl(["network", "rm", "-v"])).stderr).toEndWith("\nmore: `ovl explain argument_missing`\n")
  expect((await ovl(["network", "rm"])).stderr).not.toContain("explain")
  expect((await ovl(["network", "rm", "-v", "--json"])).stderr).not.toContain("explain argument")
})
