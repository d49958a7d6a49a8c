/**
 * `ovl __relay` is the delay process, which stands in for netem. It creates tap devices, and writes each frame that it
 * reads from a device back to that device after the delay. The devices disappear when the process ends, and the process
 * ends when its last device is deleted.
 */
import { setPriority } from "node:os"
import { OvlError, tryOr } from "../../base/errors.ts"
import { MTU_MAX_BYTES } from "../../base/limits.ts"
import { HELPER_MEMORY } from "../../base/runtime-memory.ts"
import { isTunClosed, openTunTap } from "../../linux/net/interfaces.ts"
import { POLLERR, POLLIN, pollReadable, tryRead, tryWrite } from "../../linux/libc.ts"
import { withNamespace } from "../../linux/namespaces.ts"
import { pidAlive } from "../../linux/process/process.ts"
import { selfCommand } from "../../linux/process/self-command.ts"
import { link, NetlinkSocket } from "../../netlink/index.ts"
import { FAULTS_POLL_MS, READY_TIMEOUT_MS } from "../limits.ts"
import { DelayQueue } from "./delay-queue.ts"
import type { Impairment } from "./fault.ts"
import { isUserLab } from "../user/keeper-record.ts"
import { NO_DELAY, rootNeeded } from "../user/refusals.ts"

/** The number of frames that one device reads or writes before the other devices have their turn. */
const TURN_MAX_FRAMES = 64
/** The delay process runs ahead of busy workloads, as the kernel's own queues do. */
const NICENESS = -10
/** The size of the largest frame, including its Ethernet header and VLAN tags. */
const FRAME_MAX_BYTES = MTU_MAX_BYTES + 64

type DelayedTap = Omit<Impairment, "rateBits"> & { tap: string }

/**
 * Starts a detached delay process in a namespace, and blocks until its devices exist. Errors: lab_fault_refused,
 * not_root.
 */
export function startDelayProcess(netns: string, taps: readonly DelayedTap[]): void {
  if (isUserLab() && isTunClosed()) throw rootNeeded(NO_DELAY)
  const words = taps.map(({ tap, delayMs, jitterMs, lossPercent }) => [tap, delayMs, jitterMs, lossPercent].join())
  const options = {
    stdin: "ignore",
    stdout: "ignore",
    stderr: "ignore",
    cwd: "/",
    env: HELPER_MEMORY,
    detached: true,
  } as const
  const child = withNamespace(netns, () => Bun.spawn(selfCommand(["__relay", ...words]), options))
  child.unref()
  using socket = NetlinkSocket.open({ namespace: netns })
  for (const until = performance.now() + READY_TIMEOUT_MS; pidAlive(child.pid) && performance.now() < until;) {
    if (link.indexOf(socket, taps.at(-1)!.tap) !== null) return
    Bun.sleepSync(FAULTS_POLL_MS)
  }
  child.kill("SIGKILL")
  throw new OvlError(
    "lab_fault_refused",
    "lab: the kernel has no netem, and the delay process cannot create its tap devices",
    {
      hint: "load one of the modules sch_netem and tun",
    },
  )
}

/** Runs the delay process until all its devices are deleted. Each word is `TAP,DELAY_MS,JITTER_MS,LOSS_PERCENT`. */
export function runDelayProcess(words: readonly string[]): number {
  tryOr(undefined, () => setPriority(NICENESS))
  let taps = words.map((word) => {
    const [name = "", ...values] = word.split(",")
    const [delayMs = 0, jitterMs = 0, lossPercent = 0] = values.map(Number)
    return { fd: openTunTap(name, "tap"), queue: new DelayQueue({ delayMs, jitterMs, lossPercent }, Math.random) }
  })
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

/** Writes the frames that are due to the device. A frame that the device refuses is lost. */
function sendDue(fd: number, queue: DelayQueue): void {
  const nowMs = performance.now()
  for (let count = 0; count < TURN_MAX_FRAMES; count++) {
    const frame = queue.take(nowMs)
    if (frame === null) return
    tryWrite(fd, frame)
  }
}
