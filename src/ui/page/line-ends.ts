/** A `textarea` turns CRLF and CR into LF. This keeps each line's own end through the edits. */

export interface EditedText {
  /** With LF only, as in the `textarea`. */
  shown: string
  /** What each LF of `shown` stands for. */
  ends: string[]
  /** The end of a new line: the most frequent one of the original. */
  usualEnd: string
}

const LINE_END = /\r\n|\r|\n/g

export function editable(original: string): EditedText {
  const ends = [...(original.match(LINE_END) ?? [])]
  const count = (end: string) => ends.filter((each) => each === end).length
  const usualEnd = ["\n", "\r\n", "\r"].reduce((best, end) => (count(end) > count(best) ? end : best))
  return { shown: original.replace(LINE_END, "\n"), ends, usualEnd }
}

/** Call it for every input. `caret` is the position after the edit: it tells which of several equal line ends changed. */
export function edit(before: EditedText, shown: string, caret: number): EditedText {
  const old = before.shown
  const shorter = Math.min(old.length, shown.length)
  let [head, tail] = [0, 0]
  const matchTail = (max: number) => {
    while (tail < max && old.at(-1 - tail) === shown.at(-1 - tail)) tail++
  }
  matchTail(Math.min(shorter, shown.length - caret))
  while (head + tail < shorter && old[head] === shown[head]) head++
  matchTail(shorter - head)

  const first = lineEndsIn(old.slice(0, head))
  const removed = lineEndsIn(old.slice(head, old.length - tail))
  const added = lineEndsIn(shown.slice(head, shown.length - tail))
  if (added === removed) return { ...before, shown }
  const fresh = new Array<string>(added).fill(before.usualEnd)
  return { ...before, shown, ends: before.ends.slice(0, first).concat(fresh, before.ends.slice(first + removed)) }
}

export function exactText({ shown, ends }: EditedText): string {
  let index = 0
  return shown.replaceAll("\n", () => ends[index++]!)
}

function lineEndsIn(text: string): number {
  return text.split("\n").length - 1
}
