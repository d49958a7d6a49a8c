/** Proves that this executable can keep data. The build runs it on its result; it needs neither root nor a network. */
import { assert } from "../base/assert.ts"
import { silentLog } from "../base/log.ts"
import { systemClock } from "../linux/runtime/system-clock.ts"
import { openStandaloneStore } from "../store/open.ts"

const KEY = "check"

/** Creates a store in `dir`, writes a key, and reads the key after opening the store again. Throws if a step fails. */
export async function checkStore(dir: string): Promise<void> {
  const open = () => openStandaloneStore({ dir, clock: systemClock, log: silentLog })
  const value = crypto.getRandomValues(new Uint8Array(16))
  const written = await open()
  await written.transact({ operations: [{ op: "put", key: KEY, value }] })
  await written.close()
  const reopened = await open()
  const found = reopened.get(KEY)?.value.toHex()
  await reopened.close()
  assert(found === value.toHex(), "the store has lost a key that was written")
}
