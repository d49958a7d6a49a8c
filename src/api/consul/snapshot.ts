/**
 * Consul's `/v1/snapshot`: saves a consistent state of all keys and sessions as one file, and restores it atomically. The
 * file includes the protected network records, but a restore does not change them: they follow from the existing networks.
 */
import { takeTurn } from "../../linux/slices.ts"
import { KV_PREFIX, kvKey, protectedPrefix } from "../../model/keys.ts"
import { SERF_HEALTH } from "../../model/registry/records.ts"
import { bodyOnDemand } from "../body.ts"
import { consulText } from "../errors.ts"
import type { ConsulCall, ConsulEndpoint } from "./endpoint.ts"
import { beforeReading, freshness } from "./read-options.ts"
import { readHeaders } from "./respond.ts"
import { refuseChecks } from "./session/create-request.ts"
import { packSnapshot, unpackSnapshot } from "./snapshot-archive.ts"

export const snapshotEndpoint: ConsulEndpoint = {
  path: "/v1/snapshot",
  methods: ["GET", "PUT"],
  access: "closed",
  summary: "Save all keys and sessions, or restore them",
  changes: { PUT: { what: "snapshot restore", everyday: false } },
  bodyMaxBytes: "streamed",
  handle: (call) => (call.method === "GET" ? save(call) : restore(call)),
}

async function save(call: ConsulCall): Promise<Response> {
  const { store, disableIdleTimeout } = call
  await beforeReading(call)
  disableIdleTimeout()
  const { revision, chunks: plain } = store.exportSnapshot({ areas: [KV_PREFIX] })
  const isGoClient = call.request.headers.get("user-agent")?.startsWith("Go-http-client/")
  const chunks = isGoClient ? packSnapshot(plain) : plain
  return new Response(bodyOnDemand(chunks), {
    headers: { ...readHeaders(revision, freshness(call)), "Content-Type": "application/x-gzip" },
  })
}

async function restore(call: ConsulCall): Promise<Response> {
  const { node, store, request, disableIdleTimeout } = call
  disableIdleTimeout()
  if (!request.body) return consulText(400, "restore: empty body")
  await store.importSnapshot(unpackSnapshot(request.body), {
    areas: [KV_PREFIX],
    except: [kvKey(protectedPrefix(node.kvPrefix))],
  })
  await endFailedSessions(call)
  return new Response(null)
}

/** Registered checks are not restored, so that of a restored session may have failed or gone since. */
async function endFailedSessions(call: ConsulCall): Promise<void> {
  const { store } = call
  const checked = store.sessions().filter(({ checks }) => checks.some((check) => check !== SERF_HEALTH))
  for (const session of checked) {
    await takeTurn()
    if (refuseChecks(call, session)) await store.destroySession(session.id)
  }
}
