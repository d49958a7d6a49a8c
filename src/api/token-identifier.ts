/**
 * Identifies the caller of a request by its token where the access rules require none. Only for the audit: an invalid token
 * is ignored, as in a Consul without ACLs.
 */
import { createHash } from "node:crypto"
import type { Cluster } from "../cluster/cluster.ts"
import { parseToken } from "../transport/tls/join-token.ts"
import { type AccessRequest, presentedToken } from "./access.ts"

/** Results are cached, because a client node asks a server. */
const CACHED_MS = 10_000
const CACHED_MAX = 256

export class TokenIdentifier {
  readonly #cluster: Pick<Cluster, "checkToken">
  /** By the hash of the token. */
  readonly #known = new Map<string, { who: string; until: number }>()

  constructor(cluster: Pick<Cluster, "checkToken">) {
    this.#cluster = cluster
  }

  /** `token/<id>` for a valid token, else `nobody`. */
  async identify(request: Pick<AccessRequest, "target" | "headers">): Promise<string> {
    const token = presentedToken(request)
    if (token === null) return "nobody"
    const hash = createHash("sha256").update(token).digest("base64")
    const known = this.#known.get(hash)
    if (known && known.until > performance.now()) return known.who
    const caller = await this.#check(token)
    if (this.#known.size >= CACHED_MAX) this.#known.clear()
    this.#known.set(hash, { who: caller, until: performance.now() + CACHED_MS })
    return caller
  }

  async #check(token: string): Promise<string> {
    try {
      const { id } = parseToken(token)
      await this.#cluster.checkToken({ token })
      return `token/${id}`
    } catch {
      return "nobody"
    }
  }
}
