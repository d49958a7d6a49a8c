/**
 * Writes to several sockets in parallel, for netlink requests that mostly wait in the kernel, such as deleting a link.
 * The threads belong to the C library (aio(7), lio_listio(3)), run no JavaScript and end when idle.
 */
import { LinuxError } from "./errno.ts"
import { addressOf, aioCalls } from "./ffi.ts"
import { send } from "./sockets.ts"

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
const LIO_WAIT = 0

/**
 * Returns when all writes have finished; their order is undefined. Without aio in the C library they run one after
 * another. Throws `LinuxError` for the first write that failed; the others may have been carried out.
 */
export function writeInParallel(writes: readonly PendingWrite[]): void {
  const calls = writes.length > 1 ? aioCalls() : null
  if (calls === null) {
    for (const { fd, bytes } of writes) send(fd, bytes, bytes.length)
    return
  }
  const blocks = new Uint8Array(writes.length * AIOCB_BYTES)
  const view = new DataView(blocks.buffer)
  const list = new BigUint64Array(writes.length)
  const start = addressOf(blocks)
  for (const [index, { fd, bytes }] of writes.entries()) {
    const at = index * AIOCB_BYTES
    view.setInt32(at, fd, true)
    view.setInt32(at + OPCODE_AT, LIO_WRITE, true)
    view.setBigUint64(at + BUFFER_AT, addressOf(bytes), true)
    view.setBigUint64(at + LENGTH_AT, BigInt(bytes.length), true)
    list[index] = start + BigInt(at)
  }
  // Its result does not say which write failed, and a signal ends it early, so each write is checked below.
  calls.lio_listio(LIO_WAIT, list, writes.length, null)
  let failure: LinuxError | null = null
  for (const [index, { fd, bytes }] of writes.entries()) {
    const block = blocks.subarray(index * AIOCB_BYTES)
    const error = waitForWrite(calls, block, list.subarray(index, index + 1))
    const taken = Number(calls.aio_return(block))
    if (error === 0 && taken === bytes.length) continue
    failure ??= new LinuxError(`write descriptor ${fd}`, error === 0 ? EIO : error)
  }
  if (failure) throw failure
}

const EIO = 5
const EINPROGRESS = 115

/** Waits for a write; returns its error number, 0 for success. */
function waitForWrite(
  calls: NonNullable<ReturnType<typeof aioCalls>>,
  block: Uint8Array,
  list: BigUint64Array,
): number {
  for (;;) {
    const error = calls.aio_error(block)
    if (error !== EINPROGRESS) return error
    calls.aio_suspend(list, 1, null)
  }
}
