/** A cluster of each release before 0.5.0 is upgraded all at once. */
import { describeAllAtOnce } from "./all-at-once.ts"
import { isSince, RELEASES } from "./released.ts"

for (const release of RELEASES.filter((each) => !isSince(each, "0.5.0"))) describeAllAtOnce(release)
