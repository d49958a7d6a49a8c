/** A ring buffer of the last events; they are formatted only when they are read. */
import type { Message } from "../../src/raft/messages.ts"

const KEPT = 256

interface Note {
  at: number
  step: number
  id: number
  what: string
  about: Message | string | number | null
}

export function describeMessage({ type, from, to, term, ...fields }: Message): string {
  const withoutData = (key: string, value: unknown) => (key === "data" ? undefined : value)
  return `${type} ${from}>${to} term ${term} ${JSON.stringify(fields, withoutData).replaceAll('"', "")}`
}

export class Trace {
  private readonly notes: Note[] = []
  private next = 0

  note(at: number, step: number, id: number, what: string, detail: Message | string | number | null): void {
    this.notes[this.next] = { at, step, id, what, about: detail }
    this.next = (this.next + 1) % KEPT
  }

  /** The last `count` events, oldest first. */
  lines(count: number): string[] {
    const ordered = [...this.notes.slice(this.next), ...this.notes.slice(0, this.next)]
    return ordered.slice(-count).map(({ at, step, id, what, about }) => {
      const text = about === null ? "" : ` ${typeof about === "object" ? describeMessage(about) : about}`
      return `${String(step).padStart(7)} ${(at / 1000).toFixed(3).padStart(9)} s  ${id > 0 ? `server ${id}: ` : ""}${what}${text}`
    })
  }
}
