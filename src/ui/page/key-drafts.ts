/** What is typed on the screen Keys: the form, and unsaved texts that the form held before. */
import type { StoredKey } from "./key-requests.ts"
import { editable, type EditedText, exactText } from "./line-ends.ts"

export interface KeyDraft {
  folder: string
  /** Below the folder. */
  name: string
  value: EditedText
  /** The key as it was last read or saved; null for a new one. */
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

/** Without leading slashes, as in Consul's API. */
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

/** A key that is being added moves along to the folder. */
export function inFolder(drafts: KeyDrafts, folder: string): KeyDrafts {
  if (drafts.form.opened !== null) return withForm(drafts, emptyDraft(folder))
  return { ...drafts, form: { ...drafts.form, folder } }
}
