/** `make closing`. */
import "../test/closing/main.ts"
