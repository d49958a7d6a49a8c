import { defineCommand } from "../../command.ts"

export const metrics = defineCommand({
  path: ["metrics"],
  task: "Inspect and troubleshoot",
  summary: "Show this node's metrics in Prometheus' text format",
  details:
    "The same text as `/metrics` over HTTP. --json prints an array of {name, type, help, values: [{labels, value}]}.",
  examples: [
    { what: "All metrics", line: "ovl metrics" },
    { what: "One value", line: "ovl metrics --json | jq '.[] | select(.name == \"ovl_endpoints\").values[0].value'" },
  ],
  async run(context) {
    const text = await (await context.client()).metrics()
    context.writeResult(context.settings.json ? parseMetrics(text) : null, () => text)
  },
})

interface Metric {
  name: string
  type: string
  help: string
  values: { labels: Record<string, string>; value: number }[]
}

const SAMPLE = /^([a-zA-Z_:][\w:]*)(?:\{(.*)\})? (\S+)$/
const LABEL = /([a-zA-Z_]\w*)="((?:[^"\\]|\\.)*)"/g

/** Parses the subset of Prometheus' text format (exposition format 0.0.4) that the daemon writes. */
export function parseMetrics(text: string): Metric[] {
  const metrics = new Map<string, Metric>()
  const named = (name: string) => metrics.getOrInsert(name, { name, type: "untyped", help: "", values: [] })
  for (const line of text.split("\n")) {
    const [, what, metricName, rest] = /^# (HELP|TYPE) (\S+) (.*)$/.exec(line) ?? []
    if (what === "HELP") named(metricName!).help = rest!
    else if (what === "TYPE") named(metricName!).type = rest!
    const [, name, labels = "", value] = SAMPLE.exec(line) ?? []
    if (name === undefined) continue
    const pairs = [...labels.matchAll(LABEL)].map(([, key, text]) => [key!, unescaped(text!)])
    named(name).values.push({ labels: Object.fromEntries(pairs), value: Number(value) })
  }
  return [...metrics.values()]
}

function unescaped(text: string): string {
  return text.replace(/\\(.)/g, (_, character) => (character === "n" ? "\n" : character))
}
