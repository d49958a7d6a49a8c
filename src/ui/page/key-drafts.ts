/** What is typed on the screen Keys: the form, and unsaved texts that the form held before. */
import type { StoredKey } from "./key-requests.ts"

export interface KeyDraft {
  folder: string
  /** The key's name, relative to `folder`. */
  name: string
  value: EditedText
  /** The key as it was last read or saved, or null for a new key. */
  opened: StoredKey | null
}

export interface KeyDrafts {
  form: KeyDraft
  unsaved: KeyDraft[]
}

export function emptyDraft(folder: string): KeyDraft {
  return { folder, name: "", value: editable(""), opened: null }
}

export function draftOf(folder: string, opened: StoredKey): KeyDraft {
  return { folder, name: opened.key.slice(folder.length), value: editable(opened.text ?? ""), opened }
}

/** Returns the draft's full key, without leading slashes, as in Consul's API. */
export function keyOf({ folder, name }: KeyDraft): string {
  return (folder + name).replace(/^\/+/, "")
}

export function isUnsaved(draft: KeyDraft): boolean {
  const { name, value, opened } = draft
  if (opened === null) return name !== "" || value.shown !== ""
  return keyOf(draft) !== opened.key || exactText(value) !== opened.text
}

/** Puts `next` into the form, and keeps the form's text if it is not saved. */
export function withForm({ form, unsaved }: KeyDrafts, next: KeyDraft): KeyDrafts {
  return { form: next, unsaved: [...unsaved.filter((draft) => draft !== next), ...(isUnsaved(form) ? [form] : [])] }
}

/** Moves the form to another folder. A new key that is being typed moves along. */
export function inFolder(drafts: KeyDrafts, folder: string): KeyDrafts {
  if (drafts.form.opened !== null) return withForm(drafts, emptyDraft(folder))
  return { ...drafts, form: { ...drafts.form, folder } }
}

/** Text that is being edited, with each line's original ending. A `textarea` turns CRLF and CR into LF. */
export interface EditedText {
  /** The text with LF endings only, as the `textarea` has it. */
  shown: string
  /** The original line ending that each LF of `shown` stands for. */
  ends: string[]
  /** The ending for added lines, which is the most frequent ending of the original. */
  usualEnd: string
}

const LINE_END = /\r\n|\r|\n/g

export function editable(original: string): EditedText {
  const ends = [...(original.match(LINE_END) ?? [])]
  const count = (end: string) => ends.filter((each) => each === end).length
  const usualEnd = ["\n", "\r\n", "\r"].reduce((best, end) => (count(end) > count(best) ? end : best))
  return { shown: original.replace(LINE_END, "\n"), ends, usualEnd }
}

/**
 * Applies an edit of the `textarea`; call it for every input event. `caret` is the position after the edit, which shows
 * which of several adjacent line endings changed.
 */
export function edit(before: EditedText, shown: string, caret: number): EditedText {
  const old = before.shown
  const shorter = Math.min(old.length, shown.length)
  let head = 0
  let tail = 0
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
