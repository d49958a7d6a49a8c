/** `token create`, `ls` and `rm`. */
import { TOKEN_TTL_DEFAULT_MS } from "../../base/limits.ts"
import { defineCommand } from "../command.ts"
import { relativeTime } from "../render/text.ts"
import { listCommand, removeCommand } from "../resource-commands.ts"

const TOKENS = { plural: "tokens", kind: "token", task: "Nodes" } as const

/** Ten years. */
const TOKEN_TTL_MAX_MS = 315_576_000_000

export const tokenCreate = defineCommand({
  path: ["token", "create"],
  task: "Nodes",
  summary: "Create a join token and print it",
  details: "The token cannot be shown again, since the cluster stores only its hash.",
  examples: [
    { what: "Join a second host", line: 'ovl join 192.168.1.51 --token "$(ssh swarm-01 ovl token create)"' },
    { what: "For one node, within ten minutes", line: "ovl token create --ttl 10m --uses 1" },
  ],
  options: {
    role: {
      kind: "text",
      value: "ROLE",
      choices: ["client", "server"],
      default: "client",
      description: "Role of the nodes that join with it: client or server",
    },
    ttl: {
      kind: "duration",
      value: "DURATION",
      min: 1,
      max: TOKEN_TTL_MAX_MS,
      default: TOKEN_TTL_DEFAULT_MS,
      description: "Period of validity",
    },
    uses: { kind: "integer", value: "N", min: 1, description: "Number of nodes that can join with it (default: any)" },
  },
  async run(context) {
    const { role, ttl, uses } = context.options
    const client = await context.client()
    const created = await client.createToken({
      role: role === "server" ? "server" : "client",
      ttlMs: ttl,
      uses: uses ?? null,
    })
    context.writeResult(created, () => `${created.token}\n`)
  },
})

export const tokenLs = listCommand(TOKENS, {
  summary: "List join tokens, without their secrets",
  examples: [
    { what: "All valid tokens", line: "ovl token ls" },
    { what: "Revoke all of them", line: "ovl token rm $(ovl token ls -q)" },
  ],
  columns: (_, nowMs) => [
    { title: "ID", text: (token) => token.id },
    { title: "ROLE", text: (token) => token.role },
    { title: "USES LEFT", text: (token) => (token.usesLeft === null ? "any" : String(token.usesLeft)) },
    { title: "EXPIRES", text: (token) => relativeTime(token.expires, nowMs) },
    { title: "CREATED", text: (token) => relativeTime(token.created, nowMs) },
  ],
  word: ({ id }) => id,
})

export const tokenRm = removeCommand(TOKENS, {
  summary: "Revoke join tokens",
  details: "Nodes that have already joined with them stay members.",
  examples: [
    { what: "One token", line: "ovl token rm 3f9c2a7e" },
    { what: "All tokens", line: "ovl token rm $(ovl token ls -q)" },
  ],
  argument: { name: "ID", description: "A token's id, as `ovl token ls` shows it" },
})
