/** The hint of a trace is a command line, or a sentence whose commands stand between backticks. */
import { ruleAddCommand, type RuleSettings } from "../../model/rules/settings.ts"

const PROGRAMS = /^(ovl|ip|bridge|tc|nft|(ip|ip6|eb)tables(-nft|-legacy)?|nsenter|sysctl|systemctl|ss|nc|tracepath) /

export function isCommandLine(hint: string): boolean {
  return PROGRAMS.test(hint) && !hint.includes("`")
}

/** Whether the line is an `ovl lab` command, which runs on the lab's machine and not on one of its hosts. */
export function isLabCommand(line: string): boolean {
  return line.startsWith("ovl lab ")
}

/** Returns the rule of a hint that is exactly the result of `ruleAddCommand`, and null for any other hint. */
export function ruleOfHint(hint: string): { network: string; rule: RuleSettings } | null {
  const words = hint.replaceAll("'", "").split(" ")
  const valuesAfter = (word: string) => words.filter((_, index) => words[index - 1] === word)
  const [network = ""] = valuesAfter("add")
  const rule = { from: valuesAfter("--from").join(), to: valuesAfter("--to").join(), ports: valuesAfter("--port") }
  return ruleAddCommand(network, rule) === hint ? { network, rule } : null
}
