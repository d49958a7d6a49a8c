/**
 * Writes to several sockets in parallel, for netlink requests that mostly wait in the kernel, such as deleting a link.
 * It also appends to a file whose disk may hang.
 * The threads belong to the C library (aio(7), lio_listio(3)), run no JavaScript and end when idle. `fs.write` would
 * occupy Bun's pool, which has one thread for each processor and also does the store's writes.
 */
import { constants } from "node:fs"
import { LinuxError } from "../errno.ts"
import { addressOf, aioCalls, libc } from "../ffi.ts"
import { send } from "../net/sockets.ts"

export interface PendingWrite {
  readonly fd: number
  readonly bytes: Uint8Array
}

/** Room for `struct aiocb`, 168 bytes in glibc. glibc and musl agree on the fields that the caller fills in. */
const AIOCB_BYTES = 256
const OPCODE_AT = 4
const BUFFER_AT = 16
const LENGTH_AT = 24
const LIO_WRITE = 1
const LIO_NOWAIT = 1
const F_GETFL = 3
const F_SETFL = 4
const EIO = 5
const EINPROGRESS = 115
/**
 * The time between two checks of background writes. They are polled, because the C library reports their end only by a
 * signal or a thread.
 */
const POLL_MS = 1

/**
 * Writes in parallel, in no defined order, and returns when all writes have finished. Without aio in the C library they
 * run one after another. Throws `LinuxError` for the first write that failed; the other writes may have been carried
 * out.
 */
export function writeInParallel(writes: readonly PendingWrite[]): void {
  const calls = writes.length > 1 ? aioCalls() : null
  if (calls === null) writeInTurn(writes)
  else new RunningWrites(calls, writes).wait()
}

/**
 * Writes in parallel while the event loop goes on. Keep the descriptors open until the promise has settled. A write
 * cannot be cancelled, so aborting `signal` blocks until all writes have finished.
 */
export async function writeInBackground(writes: readonly PendingWrite[], signal?: AbortSignal): Promise<void> {
  const calls = aioCalls()
  if (calls === null || writes.length === 0) return writeInTurn(writes)
  const running = new RunningWrites(calls, writes)
  const block = () => running.block()
  signal?.addEventListener("abort", block)
  while (running.isRunning) await Bun.sleep(POLL_MS)
  signal?.removeEventListener("abort", block)
  running.wait()
}

/**
 * Starts a write to the end of a regular file. Returns null without aio in the C library. It sets O_APPEND, also for
 * the processes that share the descriptor: aio does not advance their offset, so they would overwrite these bytes.
 */
export function startAppend(write: PendingWrite): RunningWrites | null {
  const calls = aioCalls()
  if (calls === null) return null
  const { fcntl } = libc().calls
  fcntl(write.fd, F_SETFL, fcntl(write.fd, F_GETFL, 0) | constants.O_APPEND)
  return new RunningWrites(calls, [write])
}

function writeInTurn(writes: readonly PendingWrite[]): void {
  for (const { fd, bytes } of writes) send(fd, bytes, bytes.length)
}

/**
 * Writes that the C library's threads are carrying out. The threads use this object's memory until `wait` has returned.
 */
export class RunningWrites {
  readonly #blocks: Uint8Array[]
  readonly #list: BigUint64Array

  constructor(
    private readonly calls: NonNullable<ReturnType<typeof aioCalls>>,
    private readonly writes: readonly PendingWrite[],
  ) {
    this.#blocks = writes.map(controlBlock)
    this.#list = BigUint64Array.from(this.#blocks, addressOf)
    // The result of lio_listio does not say which write failed, so `wait` checks each write.
    calls.lio_listio(LIO_NOWAIT, this.#list, writes.length, null)
  }

  get isRunning(): boolean {
    return this.#blocks.some((block) => this.calls.aio_error(block) === EINPROGRESS)
  }

  /** Blocks until a write has finished, but not longer than `timeoutMs`. */
  blockFor(timeoutMs: number): void {
    const timeout = BigInt64Array.of(BigInt(Math.floor(timeoutMs / 1_000)), BigInt((timeoutMs % 1_000) * 1e6))
    this.calls.aio_suspend(this.#list, this.#list.length, timeout)
  }

  /** Returns when all writes have finished. */
  block(): void {
    for (const [index, block] of this.#blocks.entries())
      while (this.calls.aio_error(block) === EINPROGRESS) this.calls.aio_suspend(this.#list.subarray(index), 1, null)
  }

  /** Blocks until all writes have finished, and throws the first failure. Call it only once. */
  wait(): void {
    const { calls } = this
    this.block()
    let failure: LinuxError | null = null
    for (const [index, { fd, bytes }] of this.writes.entries()) {
      const block = this.#blocks[index]!
      const error = calls.aio_error(block)
      if (Number(calls.aio_return(block)) === bytes.length && error === 0) continue
      failure ??= new LinuxError(`write descriptor ${fd}`, error === 0 ? EIO : error)
    }
    if (failure) throw failure
  }
}

function controlBlock({ fd, bytes }: PendingWrite): Uint8Array {
  const view = new DataView(new ArrayBuffer(AIOCB_BYTES))
  view.setInt32(0, fd, true)
  view.setInt32(OPCODE_AT, LIO_WRITE, true)
  // The address is taken through `buffer`, because the garbage collector may move a small array's bytes until its
  // `buffer` is accessed.
  view.setBigUint64(BUFFER_AT, addressOf(new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)), true)
  view.setBigUint64(LENGTH_AT, BigInt(bytes.length), true)
  return new Uint8Array(view.buffer)
}
