/** Checks recorded histories for linearizability. */
import "../test/linearize/main.ts"
