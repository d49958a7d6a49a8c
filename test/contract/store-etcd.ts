/** Stores on a real etcd: a single server for the contract and the property tests, and clusters of several. */
import { expect } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import * as fc from "fast-check"
import { silentLog } from "../../src/base/log.ts"
import { systemClock } from "../../src/linux/runtime/system-clock.ts"
import { type EtcdStore, type EtcdStoreOptions, openEtcdStore } from "../../src/store/etcd/open.ts"
import { claimPrefix } from "../../src/store/etcd/prefix.ts"
import type { EtcdSettings } from "../../src/store/etcd/settings.ts"
import type { TestEtcd } from "../support/etcd.ts"
import { until } from "../support/wait.ts"
import { put, type StoreHarness, show } from "./store-fixture.ts"
import { steps } from "./store-model.ts"
import { exactLastChanges, play } from "./store-play.ts"
import { verbSteps } from "./store-verbs-model.ts"
import { Play } from "./store-verbs-play.ts"

/** Longer than any stall of a busy machine. */
const PATIENT_LEASE_SECONDS = 60

export interface EtcdServer extends EtcdStore {
  name: string
}

/** The servers of one cluster in this process. A server's name is its node id. */
export class EtcdServers {
  readonly etcd: EtcdSettings
  readonly #dir = mkdtempSync(join(tmpdir(), "ovl-store-"))
  readonly #opened: EtcdStore[] = []

  constructor(
    etcd: TestEtcd,
    readonly prefix = `/ovl/${crypto.randomUUID()}`,
    readonly clusterId = "cluster-1",
  ) {
    this.etcd = etcd.settings(prefix)
  }

  dirOf(name: string): string {
    return join(this.#dir, name)
  }

  /** Does not wait until it is ready. */
  async open(name: string, options: Partial<EtcdStoreOptions> = {}): Promise<EtcdServer> {
    const { etcd, clusterId } = this
    const usual = { etcd, clusterId, clock: systemClock, log: silentLog, leaseSeconds: PATIENT_LEASE_SECONDS }
    const opened = await openEtcdStore({ ...usual, dir: this.dirOf(name), self: name, ...options })
    this.#opened.push(opened)
    return { ...opened, name }
  }

  async start(name: string, options: Partial<EtcdStoreOptions> = {}): Promise<EtcdServer> {
    await claimPrefix(this.etcd, this.clusterId, "keep")
    const server = await this.open(name, options)
    await server.ready()
    return server
  }

  /** Deletes the local store of a server, or of all. */
  wipe(name = ""): void {
    rmSync(this.dirOf(name), { recursive: true, force: true })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const { store } of this.#opened) await store.close()
    this.wipe()
  }
}

export const write = ({ store }: EtcdStore, key: string, value = "v") =>
  store.transact({ operations: [put(key, value)] })
export const codesOf = (server: EtcdStore): string[] => server.problems().map(({ code }) => code)

/** A busy machine may also cause `etcd_slow`. */
export function hasProblems(server: EtcdStore, codes: string[], timeoutMs?: number): Promise<void> {
  const present = () => codesOf(server).filter((code) => code !== "etcd_slow" || codes.includes(code))
  return until(
    () => present().join() === codes.join(),
    () => `problems [${codes}], not ${JSON.stringify(server.problems())}`,
    timeoutMs,
  )
}

export async function expectSameState(...servers: EtcdStore[]): Promise<void> {
  for (const { store } of servers) await store.barrier()
  const states = servers.map(({ store }) => ({
    revision: store.revision,
    entries: store.range("").entries.map((entry) => `${entry.key} ${Bun.hash(show(entry))}`),
  }))
  for (const state of states) expect(state).toEqual(states[0]!)
}

/** A single server. With `forgets`, its local store is empty at each start. */
export function etcdHarness(etcd: TestEtcd, forgets = false): StoreHarness {
  const servers = new EtcdServers(etcd)
  return {
    async open(clock) {
      if (forgets) servers.wipe()
      return (await servers.start("a", { clock })).store
    },
    keeps: true,
    cleanUp: () => servers.wipe(),
  }
}

/** Both property tests of the store. */
export async function checkProperties(makeHarness: () => StoreHarness, numRuns: number): Promise<void> {
  const withStore = (use: (open: StoreHarness["open"]) => Promise<void>) => {
    const { open, cleanUp } = makeHarness()
    return use(open).finally(cleanUp)
  }
  const commands = fc.property(steps, (sequence) =>
    withStore((open) => play(sequence, { open, reopens: true }, exactLastChanges)),
  )
  const verbs = fc.property(verbSteps, (sequence) => withStore((open) => new Play(open, true).run(sequence)))
  await fc.assert(commands, { numRuns })
  await fc.assert(verbs, { numRuns })
}
