import { expect, test } from "bun:test"
import { ruleAddCommand } from "../../model/rules/settings.ts"
import { isCommandLine, ruleOfHint } from "./trace-hints.ts"

test("only a command is offered as one", () => {
  const commands = [
    "ovl status; ovl doctor",
    "ip -n ovl-web route replace 10.0.0.2 dev eth0",
    "ip6tables -I FORWARD -j ACCEPT",
  ]
  const sentences = [
    "allow it, or forward it to hub",
    "leave it out, or trace one of its members",
    "`ovl network disconnect red web`, then attach it as before with --expose 80",
    "run the command on n1; `ovl node ls` shows its state",
  ]
  expect([...commands, ...sentences].filter(isCommandLine)).toEqual(commands)
})

test.each([
  { from: "web", to: "db", ports: ["5432/tcp"] },
  { from: "fd00::2", to: "add", ports: ["53/udp", "icmp"] },
  { from: "web", to: "dns:*.example.org", ports: ["443/tcp"] },
  { from: "web", to: "net:consul", ports: [] },
])("the rule %j is read back from its command", ({ from, to, ports }) => {
  const rule = { from, to, ports: [...ports] }
  expect(ruleOfHint(ruleAddCommand("red", rule))).toEqual({ network: "red", rule })
})

test.each([
  "ovl status",
  "connect it, then: ovl rule add red --from a --to b",
  "ovl rule add red --from a --to b; ovl doctor",
])("the hint `%s` is more or less than a rule", (hint) => {
  expect(ruleOfHint(hint)).toBeNull()
})
