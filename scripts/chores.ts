/** `make chores`. */
import "../test/chores/main.ts"
