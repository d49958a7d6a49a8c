/** `make parity`. */
import "../test/parity/main.ts"
