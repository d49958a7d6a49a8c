/** @jsxImportSource hono/jsx/dom */
/** Browses and changes the key-value store, a folder at a time. */
import { useEffect, useState } from "hono/jsx/dom"
import { shellWord } from "../../base/shell-word.ts"
import { ApiError, request, send } from "./api.ts"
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

/** Read from the answer's text, since flags have 64 bits. "0" for a new key. */
async function flagsOf(key: string): Promise<string> {
  try {
    return /"Flags":(\d+)/.exec(await (await send("GET", target(key))).text())![1]!
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) return "0"
    throw error
  }
}

/** The command line refuses empty arguments, and takes those with a leading dash for options. */
function kvLine(command: string, ...given: string[]): string {
  const words = given.filter((word) => word !== "")
  const separator = words.some((word) => word.startsWith("-")) ? ["--"] : []
  return ["ovl kv", command, ...separator, ...words.map(shellWord)].join(" ")
}

function putLine(key: string, value: string, flags: string): string {
  const put = flags === "0" ? "put" : `put --flags ${flags}`
  const namesInput = value === "-" || value.startsWith("@")
  if (!namesInput) return kvLine(put, key, value)
  const bytes = Array.from(new TextEncoder().encode(value), (byte) => String.fromCharCode(byte))
  return kvLine(`${put} --base64`, key, btoa(bytes.join("")))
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
      setLine(kvLine("ls", name))
      void action.run(() => load(name))
      return
    }
    setLine(kvLine("get", name))
    void action.run(async () => {
      setValue(await textOf(name))
      setKey(name)
    })
  }
  const save = (event: Event) => {
    event.preventDefault()
    void action.run(async () => {
      const flags = await flagsOf(key)
      setLine(putLine(key, value, flags))
      await request("PUT", `${target(key)}?flags=${flags}`, value)
      await load(folder)
    })
  }
  const remove = (name: string) => {
    setLine(kvLine("del", name))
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
