import { expect, test } from "bun:test"
import { isCommandLine } from "./trace-hints.ts"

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
