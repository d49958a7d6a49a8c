/** @jsxImportSource hono/jsx/dom */
/** Creates and removes networks. */
import { useState } from "hono/jsx/dom"
import { shellWord } from "../../base/shell-word.ts"
import { request } from "./api.ts"
import type { Cluster } from "./cluster.ts"
import { Field, RemoveButton, Rows, useAction } from "./form.tsx"
import { Command, countOf, ErrorNote } from "./parts.tsx"

export function Networks({ cluster, refresh }: { cluster: Cluster; refresh(): void }) {
  const [name, setName] = useState("")
  const [subnet, setSubnet] = useState("")
  const [secure, setSecure] = useState(false)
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
    setName("")
    setSubnet("")
    refresh()
  }
  const remove = async (network: { id: string; name: string }) => {
    setLast(`ovl network rm ${shellWord(network.name)}`)
    if (await action.run(() => request("DELETE", `/api/v1/networks/${network.id}`))) refresh()
  }
  return (
    <section class="panel" aria-label="Networks">
      <h2>Networks</h2>
      <form class="fields" onInput={() => setLast(null)} onSubmit={(event: Event) => void submit(event)}>
        <Field label="Network name" value={name} onValue={setName} required />
        <Field label="Subnet" value={subnet} onValue={setSubnet} placeholder="chosen by ovl" />
        <label class="check">
          <input type="checkbox" checked={secure} onChange={() => setSecure(!secure)} /> Encrypted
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
        nameOf={({ name }) => name}
        row={(network) => (
          <>
            <b>{network.name}</b>
            <span>
              {network.subnets.map((one) => one.subnet).join(", ")}
              {network.secure && " · encrypted"}
            </span>
            <small>{countOf(network.endpoints.length, "endpoint")}</small>
            <RemoveButton name={network.name} disabled={action.busy} onRemove={() => void remove(network)} />
          </>
        )}
      />
    </section>
  )
}
