/** @jsxImportSource hono/jsx/dom */
/** Runs and removes workloads of the page's own node. */
import { useState } from "hono/jsx/dom"
import { shellWord } from "../../base/shell-word.ts"
import { formatPortMapping } from "../../model/port-mapping-text.ts"
import { removeById, request } from "./api.ts"
import type { Cluster } from "./cluster.ts"
import { ConfirmButton } from "./confirm.tsx"
import { useDraft } from "./drafts.ts"
import { Field, Rows, TextArea, useAction } from "./form.tsx"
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
      <form class="fields" onSubmit={(event: Event) => void submit(event)}>
        <Field label="On network" value={spec.network} onValue={set("network")} suggests={networks} required />
        <Field label="Workload name" value={spec.name} onValue={set("name")} placeholder="chosen by ovl" />
        <Field label="Published ports" value={spec.publish} onValue={set("publish")} placeholder="8080:80, 53:53/udp" />
        <TextArea label="Shell command" rows={1} value={spec.command} onValue={set("command")} placeholder="none" />
        <button type="submit" class="primary" disabled={action.busy}>
          Run
        </button>
      </form>
      <Command line={last ?? runLine(spec)} host={cluster.status.node.name} />
      <ErrorNote failure={action.failure} />
      <Rows
        noun="workloads"
        items={cluster.workloads}
        idOf={({ id }) => id}
        nameOf={({ name }) => name}
        row={(workload) => (
          <>
            <b>{workload.name}</b>
            <span>
              {[
                ...workload.networks,
                ...workload.ports.map(formatPortMapping),
                workload.command.map(shellWord).join(" "),
              ]
                .filter(Boolean)
                .join(" · ")}
            </span>
            <small>{workload.status === "exited" ? `exited ${workload.exitCode ?? ""}` : workload.status}</small>
            <ConfirmButton
              verb="Remove"
              name={workload.name}
              disabled={action.busy}
              onConfirm={() => void remove(workload)}
            />
          </>
        )}
      />
    </section>
  )
}
