/** `make soak`. */
import "../test/soak/main.ts"
