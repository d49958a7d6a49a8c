import { expect, test } from "bun:test"
import type { TraceHop } from "../../model/diagnostics/trace.ts"
import type { LabPaths } from "../paths.ts"
import { type LostPacket, Tracer } from "./causes.ts"

const PATHS = { lab: "two", pidFile: () => "/nonexistent/ovl.pid" } as unknown as LabPaths

function causeOfPing(hop: TraceHop) {
  const client = { of: () => ({ trace: async () => ({ hops: [hop] }) }) }
  const from = { wanted: { name: "a" }, host: { name: "n1", client } } as unknown as LostPacket["from"]
  return new Tracer(PATHS).causeOf({ from, to: "10.1.0.3", port: null })
}

test("only a broken hop is named as the cause of a loss", async () => {
  const broken = { ok: false, at: "eth0", node: "n1", detail: "it is down", hint: null } as TraceHop
  expect(await causeOfPing(broken)).toEqual({ text: "at eth0 on n1: it is down", hop: broken })
  expect(await causeOfPing({ ...broken, ok: true, detail: "the reply arrives" })).toEqual({
    text: "`ovl lab exec --name two n1 -- ovl trace a 10.1.0.3` finds no broken hop: the reply arrives",
    hop: null,
  })
})
