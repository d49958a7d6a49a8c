/** Sends a request of `requests.ts`, and removes from its answer what differs between runs and nodes of one program. */
import type { TestNode } from "../../support/cluster.ts"

export interface Answer {
  /** The HTTP status, or the code and flags of DNS. */
  status: number | string
  /** Whether it has `X-Consul-Index`. */
  blocks?: boolean
  /** JSON, text, or DNS records with their section. */
  body: unknown
}

/** What a client of Consul puts before the error of a server. */
const FORWARDED = /^rpc error making call: /

export function answerOf(node: TestNode, request: string): Answer {
  const [method, target, ...rest] = request.replace("{node}", node.name).split(" ") as [string, string, ...string[]]
  return method === "DIG" ? dnsAnswer(node, [target, ...rest]) : httpAnswer(node, method, target, rest.join(" "))
}

function httpAnswer({ machine }: TestNode, method: string, path: string, body: string): Answer {
  const data = body === "" ? [] : ["--data-binary", body]
  const output = machine.run(["curl", "-sSgi", "-X", method, ...data, `127.0.0.1:8500/v1/${path}`])
  const end = output.indexOf("\r\n\r\n")
  const head = output.slice(0, end)
  const text = output.slice(end + 4)
  const isJson = /^content-type: application\/json/im.test(head) && text !== ""
  const status = Number(head.split(" ")[1])
  return {
    status,
    blocks: /^x-consul-index: /im.test(head),
    body: isJson ? parsed(text, path) : text.replace(FORWARDED, ""),
  }
}

function parsed(text: string, path: string): unknown {
  return JSON.parse(text, (key, value) => {
    if (key === "CreateIndex" || key === "ModifyIndex") return typeof value
    if (key === "ID" && /^[\da-f-]{16,}$/.test(value)) return "random"
    // Consul collects these checks and tags in maps.
    if (path.startsWith("agent/health/") && key === "Checks" && Array.isArray(value))
      return value.sort((a, b) => a.CheckID.localeCompare(b.CheckID))
    return path.startsWith("catalog/services") && Array.isArray(value) ? value.sort() : value
  })
}

function dnsAnswer({ machine }: TestNode, question: string[]): Answer {
  const output = machine.run(["dig", "@127.0.0.1", "-p", "8600", ...question])
  const records: string[] = []
  let section = ""
  for (const line of output.split("\n")) {
    section = /^;; (\w+) SECTION/.exec(line)?.[1] ?? section
    if (/^[^;]/.test(line)) records.push(`${section} ${line.replace(/\s+/g, " ").replace(/ \d{10} /, " SERIAL ")}`)
  }
  return { status: `${/status: (\w+)/.exec(output)![1]} ${/;; flags: ([^;]*)/.exec(output)![1]}`, body: records.sort() }
}
