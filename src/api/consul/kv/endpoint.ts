/** Consul's `/v1/kv/`. */
import { isProtectedKey } from "../../../model/store/keys.ts"
import type { ConsulEndpoint } from "../endpoint.ts"
import { decodeKey } from "./key.ts"
import { get } from "./read.ts"
import { put, remove } from "./write.ts"

export const kvEndpoint: ConsulEndpoint = {
  path: "/v1/kv/",
  methods: ["GET", "PUT", "DELETE"],
  access: "open",
  // A listing below a protected key has only protected keys.
  isForAllUsers(rest, kvPrefix) {
    const key = decodeKey(rest)
    return typeof key === "string" && isProtectedKey(kvPrefix, key)
  },
  summary: "Consul's key-value store",
  changes: { PUT: { what: "kv put", everyday: true }, DELETE: { what: "kv del", everyday: true } },
  bodyMaxBytes: "value",
  handle(call) {
    const key = decodeKey(call.rest)
    if (key instanceof Response) return key
    switch (call.method) {
      case "PUT":
        return put(call, key)
      case "DELETE":
        return remove(call, key)
      default:
        return get(call, key)
    }
  },
}
