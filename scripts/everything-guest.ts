/** Writes the guest of labs/everything.yaml. */
import "../test/vm/everything-guest.ts"
