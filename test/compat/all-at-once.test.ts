/** A cluster of 0.5.0, the newest release that cannot share a cluster with this build, is upgraded all at once. */
import { describeAllAtOnce } from "./all-at-once.ts"

describeAllAtOnce("0.5.0")
