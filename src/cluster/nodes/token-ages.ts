/**
 * Decides when an expired token may be deleted. The wall clock alone must not decide that: after a jump ahead and back,
 * the token is valid again.
 */
import type { Clock } from "../../base/clock.ts"
import type { TokenRecord } from "../../model/nodes/node.ts"

export class TokenAges {
  /** The time on the monotonic clock at which this process first saw each stored token, by token id. */
  #firstSeen = new Map<string, number>()

  constructor(private readonly clock: Pick<Clock, "monotonic">) {}

  /**
   * Returns the ids of the tokens that this process has seen for their whole lifetime. Pass all tokens of the store.
   */
  outlived(tokens: readonly TokenRecord[]): Set<string> {
    const now = this.clock.monotonic()
    this.#firstSeen = new Map(tokens.map(({ id }) => [id, this.#firstSeen.get(id) ?? now]))
    const hasOutlived = ({ id, created, expires }: TokenRecord) =>
      now - this.#firstSeen.get(id)! >= Date.parse(expires) - Date.parse(created)
    return new Set(tokens.filter(hasOutlived).map(({ id }) => id))
  }
}
