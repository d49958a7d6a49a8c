/** Versions of the stocks with one bug each. As a program, it prints the first failure of the mutant that it is given. */
import { type Patch, patchSources } from "./patches.ts"

const SEEDS_MAX = 1_500
const AGENT = "agent/reservations/address-stock.ts"

export const STOCK_MUTANTS: Record<string, Patch> = {
  "the leader allocates from a stock": {
    file: "cluster/endpoints/creation.ts",
    find: "allocation.stocks.has(address)",
    replace: "false",
  },
  "a restore trusts the shares of its backup": {
    file: "cluster/losses/skip-allocations.ts",
    find: "await doubtShares({ store, transactions })",
    replace: "",
  },
  "a node gives an address up only in memory": {
    file: AGENT,
    find: "await this.#file.commit()",
    replace: "if (!isChanged || share?.except.length === 0) await this.#file.commit()",
  },
  "a node uses a grant before its cluster state is on disk": {
    file: AGENT,
    find: "await this.deps.flushClusterState()",
    replace: "void 0",
  },
}

if (import.meta.main) {
  patchSources([STOCK_MUTANTS[process.argv[2]!]!])
  const { simulateStocks } = await import("./stocks.ts")
  for (let seed = 1; seed <= SEEDS_MAX; seed++) {
    const { failure } = await simulateStocks(seed)
    if (failure === null) continue
    console.log(`seed ${seed}: ${failure}`)
    break
  }
}
