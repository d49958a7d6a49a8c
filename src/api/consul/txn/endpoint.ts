/** Consul's `/v1/txn`: carries out all operations with one index, or none. */
import { ERROR_CODE_HEADER, OvlError } from "../../../base/errors.ts"
import { onlyReads } from "../../../store/state/verbs.ts"
import type { KvResult, KvVerb } from "../../../store/store.ts"
import { consulText } from "../../errors.ts"
import type { ConsulCall, ConsulEndpoint } from "../endpoint.ts"
import { beforeReading, freshness } from "../read-options.ts"
import { toText } from "../decode.ts"
import { parseJson } from "../json.ts"
import { shownKey } from "../kv/key.ts"
import { readVerbs, writeVerbs } from "../kv/verbs.ts"
import { freshnessHeaders, jsonText, renderEntry } from "../respond.ts"
import { type Parsed, parseTxn, type TxnError } from "./parse.ts"

const TXN_BODY_MAX_BYTES = 12_582_912

export const txnEndpoint: ConsulEndpoint = {
  path: "/v1/txn",
  methods: ["PUT"],
  access: "open",
  summary: "Several operations on keys in one transaction",
  changes: { PUT: { what: "kv txn", everyday: true } },
  bodyMaxBytes: TXN_BODY_MAX_BYTES,
  async handle(call) {
    const parsed = parse(call)
    if ("refusal" in parsed) return parsed.refusal
    if ("errors" in parsed) return errorResponse(parsed.errors, call.pretty)
    return parsed.verbs.every(onlyReads) ? read(call, parsed.verbs) : write(call, parsed.verbs)
  },
}

function parse({ body, node, settings }: ConsulCall): Parsed {
  const { valueMaxBytes, txnOperationsMax: operationsMax } = settings
  try {
    return parseTxn(parseJson(body), { kvPrefix: node.kvPrefix, valueMaxBytes, operationsMax })
  } catch (error) {
    if (error instanceof SyntaxError) return { refusal: consulText(400, `Failed to parse body: ${error.message}`) }
    throw error
  }
}

async function write(call: ConsulCall, verbs: KvVerb[]): Promise<Response> {
  const { pretty } = call
  try {
    const result = await writeVerbs(call, verbs)
    return result.ok
      ? jsonText(`{"Results":${results(result)},"Errors":null}`, pretty)
      : errorResponse(problems(result), pretty)
  } catch (error) {
    if (!(error instanceof OvlError) || error.code !== "quota_exceeded") throw error
    // Consul's clients read every answer with status 409 as JSON.
    return errorResponse([{ OpIndex: 0, What: error.message }], pretty, { [ERROR_CODE_HEADER]: error.code })
  }
}

/** Answers a read-only transaction, which creates no log entry and has freshness headers. */
async function read(call: ConsulCall, verbs: KvVerb[]): Promise<Response> {
  const { pretty, read: options } = call
  await beforeReading(call)
  const result = readVerbs(call, verbs)
  const fresh = freshness(call)
  const headers = freshnessHeaders(fresh)
  if (!result.ok) return errorResponse(problems(result), pretty, headers)
  const level = options.consistent ? "consistent" : options.stale ? "stale" : "leader"
  const meta = `"Index":${Math.max(1, result.revision)},"LastContact":${Math.round(fresh.lastContactMs)},"KnownLeader":${fresh.knownLeader},"ConsistencyLevel":"${level}"`
  return jsonText(`{"Results":${results(result)},"Errors":null,${meta}}`, pretty, headers)
}

function results(result: KvResult & { ok: true }): string {
  const rendered = result.results.map(({ entry }) => `{"KV":${renderEntry(shownKey(entry.key), entry)}}`)
  return rendered.length > 0 ? `[${rendered.join(",")}]` : "null"
}

function problems(result: KvResult & { ok: false }): TxnError[] {
  return result.problems.map(({ index, what }) => ({ OpIndex: index, What: toText(what) }))
}

function errorResponse(errors: TxnError[], pretty: boolean, headers: Record<string, string> = {}): Response {
  return jsonText(JSON.stringify({ Results: null, Errors: errors }), pretty, headers, 409)
}
