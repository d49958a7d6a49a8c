import type { TokenView } from "../../../model/node.ts"
import { defineCommand } from "../../command.ts"
import { relativeTime, table } from "../../render/text.ts"

export const tokenLs = defineCommand({
  path: ["token", "ls"],
  aliases: [["token", "list"]],
  task: "Nodes",
  summary: "List join tokens, without their secrets",
  examples: [
    { what: "All valid tokens", line: "ovl token ls" },
    { what: "Revoke all of them", line: "ovl token rm $(ovl token ls -q)" },
  ],
  options: {},
  arguments: {},
  async run(context) {
    const tokens = await (await context.client()).tokens()
    context.writeResult(tokens, () => {
      if (context.settings.quiet) return tokens.map((token) => `${token.id}\n`).join("")
      return tokenTable(tokens, context.now())
    })
    return 0
  },
})

function tokenTable(tokens: readonly TokenView[], nowMs: number): string {
  return table(
    [
      { title: "ID", text: (token) => token.id },
      { title: "ROLE", text: (token) => token.role },
      { title: "USES LEFT", text: (token) => (token.usesLeft === null ? "any" : String(token.usesLeft)) },
      { title: "EXPIRES", text: (token) => relativeTime(token.expires, nowMs) },
      { title: "CREATED", text: (token) => relativeTime(token.created, nowMs) },
    ],
    tokens,
  )
}
