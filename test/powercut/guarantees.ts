/**
 * What the store guarantees at a position of the journal: an answered operation is durable, so is one whose result another
 * client has read, and an operation that was not requested yet has no effect. A requested operation may be either.
 */
import type { HttpEvent } from "./journal.ts"
import { type ClientHistory, type History, type OperationId, operationOf } from "./load.ts"

/** `lost`: an older state than guaranteed. `foreign`: a state that no operation of the client has left. */
export type Breach = "lost" | "foreign"

export interface BrokenGuarantee {
  breach: Breach
  what: string
}

/** The allowed states of a client: those after operation `least` to `most`. */
interface Bounds {
  least: number
  most: number
}

export class Guarantees {
  readonly #history: History
  readonly #bounds = new Map<number, Bounds>()
  /** Unanswered requests by member and connection. */
  readonly #open = new Map<string, OperationId>()
  /** Highest number of a requested operation of any client. */
  requested = 0
  answered = 0

  constructor(history: History) {
    this.#history = history
    for (const client of history.keys()) this.#bounds.set(client, { least: 0, most: 0 })
  }

  take({ kind, member, connection, text }: HttpEvent): void {
    const connectionKey = `${member} ${connection}`
    if (kind === "request") {
      const operation = operationOf(text)
      if (operation === null) return void this.#open.delete(connectionKey)
      this.#open.set(connectionKey, operation)
      const bounds = this.#bounds.get(operation.client)!
      bounds.most = Math.max(bounds.most, operation.number)
      this.requested = Math.max(this.requested, operation.number)
      return
    }
    const operation = this.#open.get(connectionKey)
    if (operation === undefined) return
    this.#open.delete(connectionKey)
    this.answered++
    this.#markDurable(operation)
    for (const seen of this.#history.get(operation.client)!.saw.get(operation.number) ?? []) this.#markDurable(seen)
  }

  #markDurable({ client, number }: OperationId): void {
    const bounds = this.#bounds.get(client)!
    bounds.least = Math.max(bounds.least, number)
  }

  /** The current guarantees, as a function that checks the clients' states in an image. */
  now(): (found: Readonly<Record<number, string>>) => BrokenGuarantee[] {
    const bounds = [...this.#bounds].map(([client, { least, most }]) => ({ client, least, most }))
    return (found) =>
      bounds.flatMap((one) => brokenGuarantees(this.#history.get(one.client)!, one, found[one.client] ?? ""))
  }
}

function brokenGuarantees(
  history: ClientHistory,
  { client, ...bounds }: Bounds & { client: number },
  found: string,
): BrokenGuarantee[] {
  const breach = breachOf(history, bounds, found)
  if (breach === null) return []
  const state = breach === "lost" ? "an older state" : "a state that never existed"
  return [{ breach, what: `client ${client}: after operation ${bounds.least} to ${bounds.most} it finds ${state}` }]
}

function breachOf({ texts }: ClientHistory, { least, most }: Bounds, found: string): Breach | null {
  const last = Math.min(most, texts.length - 1)
  for (let number = least; number <= last; number++) if (texts[number] === found) return null
  return texts.slice(0, least).includes(found) ? "lost" : "foreign"
}
