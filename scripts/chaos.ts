/** `make chaos`. */
import "../test/chaos/main.ts"
