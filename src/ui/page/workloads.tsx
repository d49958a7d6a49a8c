/** @jsxImportSource hono/jsx/dom */
/** Runs and removes workloads of the page's own node. */
import { useState } from "hono/jsx/dom"
import { shellWord } from "../../base/shell-word.ts"
import { formatPortMapping } from "../../model/port-mapping-text.ts"
import { request } from "./api.ts"
import type { Cluster } from "./cluster.ts"
import { Field, RemoveButton, Rows, useAction } from "./form.tsx"
import { Command, ErrorNote } from "./parts.tsx"

interface Spec {
  name: string
  network: string
  publish: string
  command: string
}

const EMPTY: Spec = { name: "", network: "", publish: "", command: "" }

function mappingsOf(text: string): string[] {
  return text.match(/[^\s,]+/g) ?? []
}

function runLine({ name, network, publish, command }: Spec): string {
  const words = ["ovl run -d --network", shellWord(network || "NETWORK")]
  if (name !== "") words.push("--name", shellWord(name))
  for (const mapping of mappingsOf(publish)) words.push("-p", shellWord(mapping))
  if (command !== "") words.push("-- sh -c", shellWord(command))
  return words.join(" ")
}

function bodyOf({ name, network, publish, command }: Spec) {
  return {
    networks: [network],
    detach: true,
    ...(name !== "" && { name }),
    publish: mappingsOf(publish),
    ...(command !== "" && { command: ["sh", "-c", command] }),
  }
}

export function Workloads({ cluster, refresh }: { cluster: Cluster; refresh(): void }) {
  const [spec, setSpec] = useState(EMPTY)
  const [last, setLast] = useState<string | null>(null)
  const action = useAction()
  const set = (field: keyof Spec) => (value: string) => {
    setLast(null)
    setSpec({ ...spec, [field]: value })
  }
  const submit = async (event: Event) => {
    event.preventDefault()
    if (!(await action.run(() => request("POST", "/api/v1/workloads", bodyOf(spec))))) return
    setLast(runLine(spec))
    setSpec({ ...EMPTY, network: spec.network })
    refresh()
  }
  const remove = async (name: string) => {
    setLast(`ovl rm -f ${shellWord(name)}`)
    const target = `/api/v1/workloads/${encodeURIComponent(name)}?force=true`
    if (await action.run(() => request("DELETE", target))) refresh()
  }
  const networks = cluster.networks.map(({ name }) => name)
  return (
    <section class="panel" aria-label="Workloads">
      <h2>Workloads on {cluster.status.node.name}</h2>
      <form class="fields" onSubmit={(event: Event) => void submit(event)}>
        <Field label="On network" value={spec.network} onValue={set("network")} suggests={networks} required />
        <Field label="Workload name" value={spec.name} onValue={set("name")} placeholder="chosen by ovl" />
        <Field label="Published ports" value={spec.publish} onValue={set("publish")} placeholder="8080:80, 53:53/udp" />
        <Field label="Shell command" value={spec.command} onValue={set("command")} placeholder="none" />
        <button type="submit" class="primary" disabled={action.busy}>
          Run
        </button>
      </form>
      <Command line={last ?? runLine(spec)} host={cluster.status.node.name} />
      <ErrorNote failure={action.failure} />
      <Rows
        noun="workloads"
        items={cluster.workloads}
        nameOf={({ name }) => name}
        row={(workload) => (
          <>
            <b>{workload.name}</b>
            <span>
              {[...workload.networks, ...workload.ports.map(formatPortMapping), workload.command.join(" ")]
                .filter(Boolean)
                .join(" · ")}
            </span>
            <small>{workload.status === "exited" ? `exited ${workload.exitCode ?? ""}` : workload.status}</small>
            <RemoveButton name={workload.name} disabled={action.busy} onRemove={() => void remove(workload.name)} />
          </>
        )}
      />
    </section>
  )
}
