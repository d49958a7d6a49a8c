/** @jsxImportSource hono/jsx/dom */
/** The hops of a trace, one at a time. */
import type { TraceHop } from "../../model/diagnostics/trace.ts"
import { classes } from "./parts.tsx"
import { PlaybackButtons, usePlayback } from "./playback.tsx"
import { Remedy, type Traced, TraceForm, type Tracer, TraceWarnings, Verdict } from "./trace-form.tsx"

export function Trace({ tracer }: { tracer: Tracer }) {
  return (
    <div class="screen wide">
      <TraceForm tracer={tracer} />
      {tracer.traced ? (
        <Journey trace={tracer.traced} tracer={tracer} />
      ) : (
        <p class="empty">
          {tracer.busy
            ? "The packet is on its way."
            : "Sends a real packet, and shows it as each interface on its way has seen it."}
        </p>
      )}
    </div>
  )
}

const KEYS: Record<string, number> = { ArrowLeft: -1, ArrowRight: 1 }

/** The hops of a trace: down through the sender's host, across the underlay, up through the other. One hop is shown in full. */
function Journey({ trace, tracer }: { trace: Traced; tracer: Tracer }) {
  const { hops } = trace
  const playback = usePlayback(hops.length, trace.ok)
  const { at, go } = playback
  const hop = hops[at]!
  return (
    <section
      class="journey"
      aria-label="Hops"
      onKeyDown={({ key }: KeyboardEvent) => key in KEYS && go(at + KEYS[key]!)}
    >
      <div class="toolbar">
        <Verdict trace={trace} />
        <span class="count">{`${hop.direction === "there" ? "The way there" : "The way back"}, hop ${at + 1} of ${hops.length}`}</span>
        <PlaybackButtons playback={playback} noun="hop" />
      </div>
      {hop.leg !== undefined && <Legs hops={hops} at={at} go={go} />}
      <Way hops={hops} at={at} go={go} />
      <HopDetails hop={hop} tracer={tracer} />
      <TraceWarnings tracer={tracer} />
    </section>
  )
}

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

/**
 * Draws the hops that are on the same leg of the trace as the hop `at`. Hops towards the target go from left to right.
 */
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

function HopDetails({ hop: { node, at, ok, why, detail, hint, headers }, tracer }: { hop: TraceHop; tracer: Tracer }) {
  return (
    <div class="panel hop-details">
      <h2>
        {at} <small>on {node}</small>
      </h2>
      <p class={ok ? "" : "empty"}>{ok ? why : `What should happen: ${why}`}</p>
      <div class={ok ? "note ok" : "note bad"}>
        {ok ? <code>{detail}</code> : <strong>{detail}</strong>}
        {hint && <Remedy hint={hint} node={node} tracer={tracer} />}
      </div>
      {headers.length > 0 && <Headers headers={headers} />}
    </div>
  )
}

/** Shows a frame's headers as nested boxes, each enclosing what it carries. */
function Headers({ headers }: { headers: TraceHop["headers"] }) {
  const { layer, text } = headers[0]!
  return (
    <div class={classes("header", headers.some((each) => each.layer === "VXLAN") && "outer")}>
      <b>{layer}</b> <code>{text}</code>
      {headers.length > 1 && <Headers headers={headers.slice(1)} />}
    </div>
  )
}
