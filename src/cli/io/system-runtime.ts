/** The real `Runtime` of the command line, which tests replace with a fake. */
import type { Runtime } from "../context.ts"
import { systemIo } from "./io.ts"

export const systemRuntime: Runtime = {
  io: systemIo,
  now: () => Date.now(),
  sleep: (ms) => Bun.sleep(ms),
  labs: async () => (await import("../../lab/list.ts")).listLabHosts(),
  openClient: async (address) =>
    (await import("../../client/client.ts")).createClient({ ...address, commandId: crypto.randomUUID() }),
}
