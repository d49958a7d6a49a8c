/** @jsxImportSource hono/jsx/dom */
/** Browses and changes the key-value store, a folder at a time. */
import { useEffect, useState } from "hono/jsx/dom"
import { shellWord } from "../../base/shell-word.ts"
import { ApiError, request } from "./api.ts"
import { Field, RemoveButton, Rows, useAction } from "./form.tsx"
import { Command, ErrorNote } from "./parts.tsx"

/** A path below `/v1/kv/`; the slashes between its segments stay. */
function target(key: string): string {
  // The browser would resolve them, and reach another key or route.
  if (/(^|\/)\.\.?(\/|$)/.test(key)) throw new ApiError(0, "", "A key cannot have . or .. between slashes.", "")
  return `/v1/kv/${key.split("/").map(encodeURIComponent).join("/")}`
}

async function keysOf(folder: string): Promise<string[]> {
  try {
    return await request<string[]>("GET", `${target(folder)}?keys&separator=/`)
  } catch (error) {
    if ((error as { status?: number }).status === 404) return []
    throw error
  }
}

async function textOf(key: string): Promise<string> {
  const [entry] = await request<{ Value: string | null }[]>("GET", target(key))
  const bytes = Uint8Array.from(atob(entry?.Value ?? ""), (char) => char.charCodeAt(0))
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes)
  } catch {
    // Shown with replacement characters, it would be saved with them.
    throw new ApiError(0, "", `The value is not text: ${bytes.length} bytes.`, "The command line reads it unchanged.")
  }
}

export function Keys() {
  const [folder, setFolder] = useState("")
  const [keys, setKeys] = useState<string[]>([])
  const [key, setKey] = useState("")
  const [value, setValue] = useState("")
  const [line, setLine] = useState("ovl kv ls")
  const action = useAction()
  const load = async (next: string) => {
    setKeys(await keysOf(next))
    setFolder(next)
  }
  useEffect(() => void action.run(() => load("")), [])
  const open = (name: string) => {
    if (name === "" || name.endsWith("/")) {
      setLine(`ovl kv ls ${shellWord(name)}`.replace(/ ''$/, ""))
      void action.run(() => load(name))
      return
    }
    setLine(`ovl kv get ${shellWord(name)}`)
    void action.run(async () => {
      setValue(await textOf(name))
      setKey(name)
    })
  }
  const save = (event: Event) => {
    event.preventDefault()
    setLine(`ovl kv put ${shellWord(key)} ${shellWord(value)}`)
    void action.run(async () => {
      await request("PUT", target(key), value)
      await load(folder)
    })
  }
  const remove = (name: string) => {
    setLine(`ovl kv del ${shellWord(name)}`)
    void action.run(async () => {
      await request("DELETE", target(name))
      await load(folder)
    })
  }
  const parent = folder.replace(/[^/]*\/$/, "")
  return (
    <div class="screen">
      <section class="panel">
        <h2>Keys{folder !== "" && `: ${folder}`}</h2>
        <form class="fields" onSubmit={save}>
          <Field label="Key" value={key} onValue={setKey} required />
          <div class="field wide">
            <label for="value">Value</label>
            <textarea
              id="value"
              rows={3}
              value={value}
              onInput={(event: Event) => setValue((event.target as HTMLTextAreaElement).value)}
            />
          </div>
          <button type="submit" class="primary" disabled={action.busy}>
            Save
          </button>
        </form>
        <Command line={line} />
        <ErrorNote failure={action.failure} />
        {folder !== "" && (
          <button type="button" class="link" onClick={() => open(parent)}>
            ← {parent || "All keys"}
          </button>
        )}
        <Rows
          key={folder}
          noun="keys"
          items={keys}
          nameOf={(name) => name}
          row={(name) => (
            <>
              <button type="button" class="link" onClick={() => open(name)}>
                {name.slice(folder.length) || "."}
              </button>
              {!name.endsWith("/") && <RemoveButton name={name} disabled={action.busy} onRemove={() => remove(name)} />}
            </>
          )}
        />
      </section>
    </div>
  )
}
