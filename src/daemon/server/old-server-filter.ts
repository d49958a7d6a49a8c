/**
 * Keeps servers of version 0.1 out of Raft while the cluster has a secure network: as the leader, such a server would
 * accept endpoints that send it in plain. Each server sends its Raft messages on connections that it opens itself, so
 * without those the old server receives neither entries nor votes. Its node record does not help: it names the version
 * that ran last.
 */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { secureNetworkIn } from "../../cluster/nodes/tunnels.ts"
import type { Store } from "../../store/store.ts"
import type { PeerConnection } from "../../transport/peer.ts"
import { RAFT_PIECE_METHOD } from "../../transport/raft/raft-transport.ts"
import { recordsPrefix } from "../../model/resources.ts"

/**
 * The greetings of 0.1 and 0.2 are equal, and a starting server answers no call but that for a snapshot piece. This is
 * the text with which only 0.1 rejects an empty one.
 */
const REJECTION_OF_0_1 = "the question for it makes no sense"

export class OldServerFilter {
  readonly #store: Store
  /** Open connections to servers of version 0.1. */
  readonly #admitted = new Set<PeerConnection>()
  #wait: { cancel(): void } | null = null

  constructor(store: Store) {
    this.#store = store
  }

  /** Takes a new Raft connection, and closes it on failure. Errors: node_cannot_encrypt, and those of a call. */
  async admit(connection: PeerConnection): Promise<PeerConnection> {
    const rejection = await connection.call(RAFT_PIECE_METHOD, {}).then(() => null, asOvlError)
    if (rejection?.kind === "unavailable") throw closing(connection, rejection)
    if (!rejection?.message.includes(REJECTION_OF_0_1)) return connection
    if (secureNetworkIn(this.#store)) throw closing(connection, cannotEncrypt(connection.remote.identity.name))
    this.#admitted.add(connection)
    connection.onClose(() => this.#admitted.delete(connection))
    this.#watchNetworks()
    return connection
  }

  close(): void {
    this.#wait?.cancel()
  }

  #watchNetworks(): void {
    this.#wait ??= this.#store.waitFor({ prefix: recordsPrefix("networks") }, () => {
      this.#wait = null
      if (this.#admitted.size === 0) return
      if (!secureNetworkIn(this.#store)) return this.#watchNetworks()
      for (const connection of this.#admitted) connection.close()
    })
  }
}

function closing(connection: PeerConnection, error: OvlError): OvlError {
  connection.close()
  return error
}

function cannotEncrypt(name: string): OvlError {
  const message = `server ${name} has version 0.1, which would send secure networks in plain, and is kept out of Raft`
  return new OvlError("node_cannot_encrypt", message, {
    kind: "forbidden",
    hint: `upgrade it, or remove it: \`ovl node rm ${name}\``,
  })
}
