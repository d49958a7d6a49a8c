/** `make sim`. */
import "../test/sim/main.ts"
