/**
 * `ovl __relay`: stands in for netem. It creates tap devices, and writes each frame that it reads from one back to it
 * after the delay. Its devices end with it, and it ends with its last device.
 */
import { writeSync } from "node:fs"
import { setPriority } from "node:os"
import { OvlError, tryOr } from "../../base/errors.ts"
import { MTU_MAX_BYTES } from "../../base/limits.ts"
import { openTap } from "../../linux/interfaces.ts"
import { POLLERR, POLLIN, pollReadable, tryRead, tryWrite } from "../../linux/libc.ts"
import { withNamespace } from "../../linux/namespaces.ts"
import { selfCommand } from "../../linux/self-command.ts"
import { READY_TIMEOUT_MS } from "../limits.ts"
import { DelayQueue } from "./delay-queue.ts"
import type { Impairment } from "./fault.ts"

const READY = "ready\n"
/** Frames of one device and direction before the other devices have their turn. */
const TURN_MAX_FRAMES = 64
/** Ahead of busy workloads, as the kernel's own queues are. */
const NICENESS = -10
/** With Ethernet header and tags. */
const FRAME_MAX_BYTES = MTU_MAX_BYTES + 64

type RelayedTap = Omit<Impairment, "rateBits"> & { tap: string }

/** Starts a detached relay in a namespace, and resolves when its devices are there. Errors: lab_fault_refused. */
export async function startRelay(netns: string, taps: readonly RelayedTap[]): Promise<void> {
  const words = taps.map(({ tap, delayMs, jitterMs, lossPercent }) => [tap, delayMs, jitterMs, lossPercent].join())
  const options = { stdin: "ignore", stdout: "ignore", stderr: "pipe", cwd: "/", env: {}, detached: true } as const
  const child = withNamespace(netns, () => Bun.spawn(selfCommand(["__relay", ...words]), options))
  child.unref()
  const timer = setTimeout(() => child.kill("SIGKILL"), READY_TIMEOUT_MS)
  const reader = child.stderr.getReader()
  const said = new TextDecoder().decode((await reader.read()).value)
  clearTimeout(timer)
  await reader.cancel()
  if (said === READY) return
  const why = said.split("\n")[0]!.replace(/^ovl: /, "") || "it has exited"
  throw new OvlError("lab_fault_refused", `lab: the kernel has no netem, and the relay does not start: ${why}`, {
    hint: "load one of the modules sch_netem and tun",
  })
}

/** Each word is `TAP,DELAY_MS,JITTER_MS,LOSS_PERCENT`. Blocks until all devices are deleted. */
export function runRelay(words: readonly string[]): number {
  let taps = words.map((word) => {
    const [name = "", ...values] = word.split(",")
    const [delayMs = 0, jitterMs = 0, lossPercent = 0] = values.map(Number)
    return { fd: openTap(name), queue: new DelayQueue({ delayMs, jitterMs, lossPercent }, Math.random) }
  })
  tryOr(undefined, () => setPriority(NICENESS))
  writeSync(2, READY)
  const buffer = new Uint8Array(FRAME_MAX_BYTES)
  while (taps.length > 0) {
    const waitMs = Math.min(...taps.map(({ queue }) => queue.nextDueMs)) - performance.now()
    const events = pollReadable(
      taps.map(({ fd }) => fd),
      Number.isFinite(waitMs) ? Math.max(0, waitMs) : -1,
    )
    for (const [at, { fd, queue }] of taps.entries()) {
      if (events[at]! & POLLIN) receive(fd, queue, buffer)
      sendDue(fd, queue)
    }
    // A deleted device reports an error (tun_chr_poll in drivers/net/tun.c).
    taps = taps.filter((_, at) => !(events[at]! & POLLERR))
  }
  return 0
}

function receive(fd: number, queue: DelayQueue, buffer: Uint8Array): void {
  for (let count = 0; count < TURN_MAX_FRAMES; count++) {
    const length = tryRead(fd, buffer)
    if (length <= 0) return
    queue.add(buffer.subarray(0, length), performance.now())
  }
}

/** A frame that the device refuses is lost. */
function sendDue(fd: number, queue: DelayQueue): void {
  const nowMs = performance.now()
  for (let count = 0; count < TURN_MAX_FRAMES; count++) {
    const frame = queue.take(nowMs)
    if (frame === null) return
    tryWrite(fd, frame)
  }
}
