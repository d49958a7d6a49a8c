/** `make big-cluster`. */
import "../test/big-cluster/main.ts"
