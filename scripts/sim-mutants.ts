/** `make sim-mutants`. */
import "../test/sim/hunt-mutants.ts"
