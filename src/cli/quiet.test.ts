import { expect, test } from "bun:test"
import { ovl } from "./testing.ts"

const warning = (code: string) => ({ code, message: `about ${code}`, hint: "a hint", level: "warning" as const })

test.each(["nodes_lagging", "nodes_failed", "egress_open"])("`network rm -q` still warns of %s", async (code) => {
  const client = { "remove networks": () => [warning("rules_removed"), warning(code)] }
  expect(await ovl(["network", "rm", "-q", "red"], { client })).toEqual({
    status: 0,
    stdout: "red\n",
    stderr: `warning: about ${code}\nhint: a hint\n`,
  })
})

test("`rule rm -q` still warns of a node that keeps the rule", async () => {
  const client = { "remove rules": () => [warning("nodes_failed")] }
  expect((await ovl(["rule", "rm", "-q", "0123abcd"], { client })).stderr).toContain("about nodes_failed")
})

test("`network disconnect -q` still warns that egress has opened", async () => {
  const client = { disconnect: () => [warning("egress_open")] }
  expect((await ovl(["network", "disconnect", "-q", "red", "web"], { client })).stderr).toContain("about egress_open")
})

test.each([
  "apply_not_pruned",
  "consul_prefix_shared",
  "egress_uncovered",
  "host_unencrypted",
  "network_not_closed",
  "network_not_internal",
  "network_not_secure",
  "nodes_remain",
  "records_not_erased",
  "route_down",
  "service_change_pending",
  "tokens_remain",
  "wireguard_still_served",
  "workload_incomplete",
  "workload_killed",
])("`-q` does not hide %s, which says that the result is not what was asked for", async (code) => {
  const client = { "remove rules": () => [warning(code)] }
  expect((await ovl(["rule", "rm", "-q", "0123abcd"], { client })).stderr).toContain(`about ${code}`)
})
