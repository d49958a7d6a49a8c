/** ovl from its sources, with a planted bug: records of the write-ahead file are acknowledged without a flush. */
import { MISSING_FLUSH } from "../sim/mutants.ts"
import { patchSources } from "../sim/patches.ts"

patchSources(MISSING_FLUSH.patches)
await import("../../src/main.ts")
