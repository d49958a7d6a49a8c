/** @jsxImportSource hono/jsx/dom */
/** Chooses two workloads and sends a packet between them, as `ovl trace` does. */
import { useMemo, useState } from "hono/jsx/dom"
import { shellWord } from "../../base/shell-word.ts"
import type { TraceView } from "../../model/diagnostics/trace.ts"
import type { NetworkView } from "../../model/network.ts"
import { request } from "./api.ts"
import { Field, useAction } from "./form.tsx"
import { Journey } from "./journey.tsx"
import { compareNames } from "./map-model.ts"
import { Command, ErrorNote } from "./parts.tsx"

/** Empty: not chosen yet. */
export interface Ends {
  from: string
  to: string
}

/** Completes the choice with two workloads of one network, on different hosts if there are such. */
function suggestedEnds(networks: readonly NetworkView[], { from, to }: Ends): Ends {
  for (const { endpoints } of networks) {
    const source = endpoints.find(({ name }) => from === "" || name === from)
    const target = endpoints.find(({ node }) => node !== source?.node) ?? endpoints.find((each) => each !== source)
    if (source && target) return { from: source.name, to: to || target.name }
  }
  return { from, to }
}

export function Trace({ networks, chosen }: { networks: NetworkView[]; chosen: Ends }) {
  const [typed, setTyped] = useState(() => ({ ...suggestedEnds(networks, chosen), port: "" }))
  const [traced, setTraced] = useState<TraceView | null>(null)
  const action = useAction()
  const names = useMemo(
    () => networks.flatMap(({ endpoints }) => endpoints.map(({ name }) => name)).sort(compareNames),
    [networks],
  )
  const [from, to, port] = [typed.from.trim(), typed.to.trim(), typed.port.trim()]
  const field = (name: keyof typeof typed) => ({
    value: typed[name],
    onValue: (value: string) => setTyped({ ...typed, [name]: value }),
  })
  const submit = (event: Event) => {
    event.preventDefault()
    setTraced(null)
    const body = { from, to, ...(port !== "" && { port: Number(port) }) }
    void action.run(async () => setTraced(await request<TraceView>("POST", "/api/v1/trace", body)))
  }
  return (
    <div class="screen wide">
      <section class="panel" aria-label="Follow a packet">
        <form class="fields" onSubmit={submit}>
          <Field label="From" {...field("from")} suggests={names} placeholder="workload" required />
          <Field label="To" {...field("to")} suggests={names} placeholder="workload or address" required />
          <Field label="TCP port" {...field("port")} placeholder="none" pattern=" *[0-9]{1,5} *" />
          <button type="submit" class="primary">
            {port === "" ? "Ping" : "Connect"}
          </button>
        </form>
        <Command
          line={`ovl trace ${shellWord(from || "FROM")} ${shellWord(to || "TO")}${port && ` --port ${shellWord(port)}`}`}
        />
      </section>
      <ErrorNote failure={action.failure} />
      {traced ? (
        <Journey trace={traced} />
      ) : (
        <p class="empty">
          {action.busy
            ? "The packet is on its way."
            : "Sends a real packet, and shows it as each interface on its way has seen it."}
        </p>
      )}
    </div>
  )
}
