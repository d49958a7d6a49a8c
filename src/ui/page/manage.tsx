/** @jsxImportSource hono/jsx/dom */
/** The screen Manage: networks and workloads. */
import { useState } from "hono/jsx/dom"
import { shellWord } from "../../base/shell-word.ts"
import type { NetworkView } from "../../model/network.ts"
import { formatPortMapping } from "../../model/port-mapping-text.ts"
import type { WorkloadView } from "../../model/workload.ts"
import { removeById, request } from "./api.ts"
import type { Cluster } from "./cluster.ts"
import { ConfirmButton } from "./confirm.tsx"
import { type RequestState, Field, Rows, TextArea, useAction, useDraft, wordsOf } from "./form.tsx"
import { Command, countOf, ErrorNote } from "./parts.tsx"

interface RemovableRowsProps<Item> {
  noun: string
  items: Item[]
  /** What follows the name: a description and a remark. */
  cells(item: Item): [string, string]
  /** Precedes the name for screen readers. */
  label?: string
  action: RequestState
  remove(item: Item): void
}

export function RemovableRows<Item extends { id: string; name: string }>(props: RemovableRowsProps<Item>) {
  const { noun, items, cells, label = "", action, remove } = props
  const row = (item: Item) => {
    const [description, remark] = cells(item)
    return (
      <>
        <b>{item.name}</b>
        <span>{description}</span>
        <small>{remark}</small>
        <ConfirmButton verb="Remove" name={label + item.name} disabled={action.busy} onConfirm={() => remove(item)} />
      </>
    )
  }
  return <Rows noun={noun} items={items} idOf={({ id }) => id} nameOf={({ name }) => name} row={row} />
}

function networkCells({ subnets, secure, endpoints }: NetworkView): [string, string] {
  const description = (subnets.map(({ subnet }) => subnet).join(", ") || "no subnet") + (secure ? " · encrypted" : "")
  return [description, countOf(endpoints.length, "endpoint")]
}

/** Creates and removes networks. */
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
      <RemovableRows noun="networks" items={cluster.networks} cells={networkCells} action={action} remove={remove} />
    </section>
  )
}

interface Spec {
  name: string
  network: string
  publish: string
  command: string
}

const EMPTY: Spec = { name: "", network: "", publish: "", command: "" }

function runLine({ name, network, publish, command }: Spec): string {
  const words = ["ovl run -d --network", shellWord(network || "NETWORK")]
  if (name !== "") words.push("--name", shellWord(name))
  for (const mapping of wordsOf(publish)) words.push("-p", shellWord(mapping))
  if (command !== "") words.push("-- sh -c", shellWord(command))
  return words.join(" ")
}

function workloadCells({ networks, ports, command, status, exitCode }: WorkloadView): [string, string] {
  const parts = [...networks, ...ports.map(formatPortMapping), command.map(shellWord).join(" ")]
  return [parts.filter(Boolean).join(" · "), status === "exited" ? `exited ${exitCode ?? ""}` : status]
}

function bodyOf({ name, network, publish, command }: Spec) {
  return {
    networks: [network],
    detach: true,
    ...(name !== "" && { name }),
    publish: wordsOf(publish),
    ...(command !== "" && { command: ["sh", "-c", command] }),
  }
}

/** Runs and removes workloads of the page's own node. */
export function Workloads({ cluster, refresh }: { cluster: Cluster; refresh(): void }) {
  const [spec, changeSpec] = useDraft("workload", EMPTY)
  const [last, setLast] = useState<string | null>(null)
  const action = useAction()
  const set = (field: keyof Spec) => (value: string) => {
    setLast(null)
    changeSpec((current) => ({ ...current, [field]: value }))
  }
  const submit = async (event: Event) => {
    event.preventDefault()
    if (!(await action.run(() => request("POST", "/api/v1/workloads", bodyOf(spec))))) return
    setLast(runLine(spec))
    // What was typed during the request stays.
    changeSpec((current) => (current === spec ? { ...EMPTY, network: spec.network } : current))
    refresh()
  }
  const remove = async ({ id, name }: { id: string; name: string }) => {
    setLast(`ovl rm -f ${shellWord(name)}`)
    if (await action.run(() => removeById(`/api/v1/workloads/${id}?force=true`, name))) refresh()
  }
  const networks = cluster.networks.map(({ name }) => name)
  return (
    <section class="panel" aria-label="Workloads">
      <h2>Workloads on {cluster.status.node.name}</h2>
      {cluster.isAdministrator && (
        <form class="fields" onSubmit={(event: Event) => void submit(event)}>
          <Field label="On network" value={spec.network} onValue={set("network")} suggests={networks} required />
          <Field label="Workload name" value={spec.name} onValue={set("name")} placeholder="chosen by ovl" />
          <Field
            label="Published ports"
            value={spec.publish}
            onValue={set("publish")}
            placeholder="8080:80, 53:53/udp"
          />
          <TextArea label="Shell command" rows={1} value={spec.command} onValue={set("command")} placeholder="none" />
          <button type="submit" class="primary" disabled={action.busy}>
            Run
          </button>
        </form>
      )}
      {cluster.isAdministrator && <Command line={last ?? runLine(spec)} host={cluster.status.node.name} />}
      <ErrorNote failure={action.failure} />
      <RemovableRows noun="workloads" items={cluster.workloads} cells={workloadCells} action={action} remove={remove} />
    </section>
  )
}
