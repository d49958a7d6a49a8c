/** Runs a capture until its end or an interrupt, as lines or as pcapng. */
import { dirname } from "node:path"
import type { CaptureOptions } from "../../model/diagnostics/capture.ts"
import { OUTPUT_FULL } from "../../model/diagnostics/capture-handover.ts"
import type { BaseContext } from "../context.ts"
import { FrameLines } from "./frame-lines.ts"
import { Handover } from "./handover.ts"
import { CAPTURE_FILE_MAX_BYTES, CAPTURE_FILE_MAX_GIB, CaptureFile, CaptureSummary, unwritable } from "./output.ts"

/** Longest wait for frames after an interrupt. */
const LAST_FRAMES_MAX_MS = 6_000
const STDOUT = 1

export async function printFrames(
  context: BaseContext,
  request: CaptureOptions,
  interrupt: AbortSignal,
): Promise<void> {
  const lines = await FrameLines.open(await context.client(), context.style, context.settings.json)
  const summary = new CaptureSummary(context, request)
  for await (const blocks of response(context, request, { summary, interrupt })) {
    const text = await lines.text(blocks)
    if (text !== "") context.write(text)
  }
  summary.close(interrupt)
}

/** Saves a capture as pcapng to `path`, or to standard output for `-`. Errors: file_unwritable. */
export async function saveFrames(
  context: BaseContext,
  path: string,
  request: CaptureOptions,
  interrupt: AbortSignal,
): Promise<void> {
  const file = path === "-" ? null : new CaptureFile(path)
  const summary = new CaptureSummary(context, request)
  const { socket, isRemote } = context.settings
  const handover = new Handover(isRemote ? null : dirname(socket), () => file?.descriptor() ?? STDOUT)
  const offer = isRemote ? undefined : { id: handover.id, maxBytes: file && CAPTURE_FILE_MAX_BYTES }
  let stoppedBy: string | null = null
  try {
    for await (const blocks of response(context, { ...request, handover: offer }, { summary, interrupt, handover })) {
      if (handover.isTaken) continue
      if (file === null) context.write(blocks)
      else if (!file.write(blocks)) stoppedBy = OUTPUT_FULL
      if (stoppedBy !== null) break
    }
    const outcome = await handover.outcome()
    if (handover.isTaken) summary.frames = outcome?.frames ?? null
    stoppedBy ??= outcome?.stoppedBy ?? null
  } finally {
    handover.close()
    file?.close()
  }
  if (stoppedBy === "EPIPE") return
  if (stoppedBy === OUTPUT_FULL) context.notice(`capture: ${path} has reached its limit of ${CAPTURE_FILE_MAX_GIB} GiB`)
  else if (stoppedBy !== null) throw unwritable(path, stoppedBy)
  summary.close(interrupt, stoppedBy === OUTPUT_FULL)
}

/** Yields whole pcapng blocks. After an interrupt, frames captured before it are still delivered. */
async function* response(
  context: BaseContext,
  request: CaptureOptions,
  { summary, interrupt, handover }: { summary: CaptureSummary; interrupt: AbortSignal; handover?: Handover },
): AsyncGenerator<Uint8Array> {
  if (interrupt.aborted) return
  const stop = new AbortController()
  let endMs = Number.POSITIVE_INFINITY
  interrupt.addEventListener("abort", () => {
    if (handover?.isTaken) handover.requestEnd()
    else endMs = context.now()
    setTimeout(() => stop.abort(), LAST_FRAMES_MAX_MS).unref()
  })
  for await (const chunk of (await context.client()).capture(request, stop.signal)) {
    yield summary.add(chunk)
    if (summary.completeUntilMs > endMs) return
  }
  if (stop.signal.aborted) context.notice("the daemon did not end the capture in time: the last frames may be missing")
}
