/** Opens a store in memory: the same engine and state machine, without a disk. For tests. */
import type { Clock } from "../base/clock.ts"
import { type Log, silentLog } from "../base/log.ts"
import { StoreEngine } from "./engine.ts"
import type { StateMachineOptions } from "./state/state-machine.ts"
import { memoryBackend } from "./tables/memory-backend.ts"
import type { Store } from "./store.ts"
import { openMember, STANDALONE_NODE_ID } from "./replicated/open.ts"

export interface MemoryStoreOptions extends StateMachineOptions {
  clock: Clock
  log?: Log
}

export function openMemoryStore({ clock, log = silentLog, ...machine }: MemoryStoreOptions): Store {
  const backend = memoryBackend()
  const consensus = openMember({ backend, clock, log, machine, nodeId: STANDALONE_NODE_ID, random: () => 0 }, false)
  return new StoreEngine({ backend, consensus, clock, log })
}
