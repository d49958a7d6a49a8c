/** @jsxImportSource hono/jsx/dom */
/** Chooses two workloads and sends a packet between them, as `ovl trace` does. */
import { useEffect, useMemo, useState } from "hono/jsx/dom"
import { shellWord } from "../../base/shell-word.ts"
import type { TraceHop, TraceView } from "../../model/diagnostics/trace.ts"
import type { NetworkView } from "../../model/network.ts"
import { request } from "./api.ts"
import { Field, useAction } from "./form.tsx"
import { compareNames } from "./map-model.ts"
import { classes, Command, ErrorNote } from "./parts.tsx"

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

/** Time at each hop while the packet moves by itself. */
const HOP_MS = 1_400
const KEYS: Record<string, number> = { ArrowLeft: -1, ArrowRight: 1 }

/** The hops of a trace: down through the sender's host, across the underlay, up through the other. One hop is shown in full. */
function Journey({ trace: { hops, ok, from, to, warnings } }: { trace: TraceView }) {
  const { at, isPlaying, go, play } = usePlayback(hops, ok)
  const hop = hops[at]!
  // A UDP datagram may arrive without an answer.
  const success = hops.at(-1)?.direction === "there" ? `${from} reaches ${to}` : `${to} answers ${from}`
  return (
    <section
      class="journey"
      aria-label="Hops"
      onKeyDown={({ key }: KeyboardEvent) => key in KEYS && go(at + KEYS[key]!)}
    >
      <div class="toolbar">
        <strong class={ok ? "verdict ok" : "verdict bad"} role="status">
          {ok ? success : `${from} cannot reach ${to}`}
        </strong>
        <span class="count">{`${hop.direction === "there" ? "The way there" : "The way back"}, hop ${at + 1} of ${hops.length}`}</span>
        <div class="row">
          <button type="button" aria-label="Previous hop" onClick={() => go(at - 1)}>
            ←
          </button>
          <button type="button" class="play" onClick={play}>
            {isPlaying ? "Pause" : "Play"}
          </button>
          <button type="button" aria-label="Next hop" onClick={() => go(at + 1)}>
            →
          </button>
        </div>
      </div>
      {hop.leg !== undefined && <Legs hops={hops} at={at} go={go} />}
      <Way hops={hops} at={at} go={go} />
      <HopDetails hop={hop} />
      {warnings.map(({ node, detail, hint }) => (
        <div class="note warning" key={detail}>
          <span>{`On ${node}: ${detail}`}</span>
          {hint && <Command line={hint} host={node} />}
        </div>
      ))}
    </section>
  )
}

/** The current hop. A packet that arrives moves by itself; a lost one starts where it was lost. */
function usePlayback(hops: TraceHop[], ok: boolean) {
  const [at, setAt] = useState(ok ? 0 : hops.length - 1)
  const [isPlaying, setPlaying] = useState(ok && !matchMedia("(prefers-reduced-motion: reduce)").matches)
  const go = (index: number) => {
    setPlaying(false)
    setAt(Math.max(0, Math.min(hops.length - 1, index)))
  }
  useEffect(() => {
    if (!isPlaying) return
    const timer = setTimeout(() => (at < hops.length - 1 ? setAt(at + 1) : setPlaying(false)), HOP_MS)
    return () => clearTimeout(timer)
  }, [at, isPlaying])
  const play = () => {
    if (at === hops.length - 1) setAt(0)
    setPlaying(!isPlaying)
  }
  return { at, isPlaying, go, play }
}

/** The legs of a path through routers, each a button to its first hop. */
function Legs({ hops, at, go }: { hops: TraceHop[]; at: number; go(index: number): void }) {
  const starts = [...hops.keys()].filter((index) => index === 0 || !isSameLeg(hops[index - 1]!, hops[index]!))
  const current = starts.findLast((index) => index <= at)
  return (
    <nav class="legs" aria-label="Legs">
      {starts.map((index) => (
        <button type="button" key={index} aria-current={index === current ? "step" : "false"} onClick={() => go(index)}>
          {hops[index]!.leg}
        </button>
      ))}
    </nav>
  )
}

function isSameLeg(a: TraceHop, b: TraceHop): boolean {
  return a.direction === b.direction && a.leg === b.leg
}

/** The hops of the current direction and leg. The way there goes from left to right. */
function Way({ hops, at, go }: { hops: TraceHop[]; at: number; go(index: number): void }) {
  const { direction } = hops[at]!
  const indexes = [...hops.keys()].filter((index) => isSameLeg(hops[index]!, hops[at]!))
  return (
    <div class={`way ${direction}`}>
      {[...Map.groupBy(indexes, (index) => hops[index]!.node)].map(([node, own]) => (
        <div class="way-host" key={node}>
          <h3>{node}</h3>
          <ol>
            {own.map((index) => (
              <li key={index} class={classes("hop", index < at && "passed", !hops[index]!.ok && "broken")}>
                <button type="button" aria-current={index === at ? "step" : "false"} onClick={() => go(index)}>
                  <b>{hops[index]!.at}</b>
                  <small>{hops[index]!.detail}</small>
                </button>
              </li>
            ))}
          </ol>
        </div>
      ))}
    </div>
  )
}

function HopDetails({ hop: { node, at, ok, why, detail, hint, headers } }: { hop: TraceHop }) {
  return (
    <div class="panel hop-details">
      <h2>
        {at} <small>on {node}</small>
      </h2>
      <p class={ok ? "" : "empty"}>{ok ? why : `What should happen: ${why}`}</p>
      <div class={ok ? "note ok" : "note bad"}>
        {ok ? <code>{detail}</code> : <strong>{detail}</strong>}
        {hint && <Command line={hint} host={node} />}
      </div>
      {headers.length > 0 && <Headers headers={headers} />}
    </div>
  )
}

/** Each header encloses what it carries. */
function Headers({ headers }: { headers: TraceHop["headers"] }) {
  const { layer, text } = headers[0]!
  return (
    <div class={classes("header", headers.some((each) => each.layer === "VXLAN") && "outer")}>
      <b>{layer}</b> <code>{text}</code>
      {headers.length > 1 && <Headers headers={headers.slice(1)} />}
    </div>
  )
}
