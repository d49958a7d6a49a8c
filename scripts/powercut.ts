/** `make powercut`. */
import "../test/powercut/main.ts"
