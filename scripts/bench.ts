/** `make bench`. */
import "../bench/main.ts"
