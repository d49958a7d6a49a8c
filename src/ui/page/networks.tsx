/** @jsxImportSource hono/jsx/dom */
/** Creates and removes networks. */
import { useState } from "hono/jsx/dom"
import { shellWord } from "../../base/shell-word.ts"
import { removeById, request } from "./api.ts"
import type { Cluster } from "./cluster.ts"
import { ConfirmButton } from "./confirm.tsx"
import { useDraft } from "./drafts.ts"
import { Field, Rows, useAction } from "./form.tsx"
import { Command, countOf, ErrorNote } from "./parts.tsx"

export function Networks({ cluster, refresh }: { cluster: Cluster; refresh(): void }) {
  const [spec, changeSpec] = useDraft("network", { name: "", subnet: "", secure: false })
  const { name, subnet, secure } = spec
  const set = (change: Partial<typeof spec>) => changeSpec((current) => ({ ...current, ...change }))
  const [last, setLast] = useState<string | null>(null)
  const action = useAction()
  const line = `ovl network create ${shellWord(name.trim() || "NAME")}${subnet.trim() && ` --subnet ${shellWord(subnet.trim())}`}${secure ? " --secure" : ""}`
  const submit = async (event: Event) => {
    event.preventDefault()
    const subnets = subnet.trim() === "" ? undefined : [{ subnet: subnet.trim() }]
    if (
      !(await action.run(() =>
        request("POST", "/api/v1/networks", { name: name.trim(), subnets, ...(secure && { secure }) }),
      ))
    )
      return
    setLast(line)
    // What was typed during the request stays.
    changeSpec((current) => (current === spec ? { name: "", subnet: "", secure } : current))
    refresh()
  }
  const remove = async (network: { id: string; name: string }) => {
    setLast(`ovl network rm ${shellWord(network.name)}`)
    if (await action.run(() => removeById(`/api/v1/networks/${network.id}`, network.name))) refresh()
  }
  return (
    <section class="panel" aria-label="Networks">
      <h2>Networks</h2>
      <form class="fields" onInput={() => setLast(null)} onSubmit={(event: Event) => void submit(event)}>
        <Field label="Network name" value={name} onValue={(name) => set({ name })} required />
        <Field label="Subnet" value={subnet} onValue={(subnet) => set({ subnet })} placeholder="chosen by ovl" />
        <label class="check">
          <input type="checkbox" checked={secure} onChange={() => set({ secure: !secure })} /> Encrypted
        </label>
        <button type="submit" class="primary" disabled={action.busy}>
          Create
        </button>
      </form>
      <Command line={last ?? line} />
      <ErrorNote failure={action.failure} />
      <Rows
        noun="networks"
        items={cluster.networks}
        idOf={({ id }) => id}
        nameOf={({ name }) => name}
        row={(network) => (
          <>
            <b>{network.name}</b>
            <span>
              {network.subnets.map((one) => one.subnet).join(", ")}
              {network.secure && " · encrypted"}
            </span>
            <small>{countOf(network.endpoints.length, "endpoint")}</small>
            <ConfirmButton
              verb="Remove"
              name={network.name}
              disabled={action.busy}
              onConfirm={() => void remove(network)}
            />
          </>
        )}
      />
    </section>
  )
}
