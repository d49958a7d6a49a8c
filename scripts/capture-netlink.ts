/** Writes the fixtures of the netlink encoder tests. */
import "../test/support/capture-netlink.ts"
