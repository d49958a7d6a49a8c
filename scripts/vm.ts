/** `make vm`. */
import "../test/vm/main.ts"
