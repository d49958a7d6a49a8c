/** Records the writes of a program to the kernel with strace. Unlike a netlink monitor this includes requests without an effect. */
import type { TestHost } from "./host.ts"

const TRACE = "strace -f -qq -s 8 -e trace=sendto,sendmsg,pwrite64,mount,umount2 -o"
const NAMED = /nlmsg_type=\S*(RTM_NEW|RTM_DEL|RTM_SET|NFT_MSG_NEW|NFT_MSG_DEL)\w+|\bu?mount2?\(/
/** Batched deletions: libc threads first try pwrite on the socket, which fails with ESPIPE. */
const BATCHED_DELETION = /\bpwrite64\(.* = -1 ESPIPE|<\.\.\. pwrite64 resumed>.* = -1 ESPIPE/
/** strace cannot name requests on sockets of another namespace. Of four rtnetlink types (new, del, get, set) the third reads. */
const UNNAMED = /nlmsg_type=0x([0-9a-f]+) /g

/** These tables end with their daemon, so each start creates them. strace prints eight bytes, maybe as hex. */
const DAEMON_TABLES = ["ovl-notr", "ovl-keep", "ovl-prob"].map(
  (name) => new RegExp(`NFT_MSG_NEWTABLE.*(${name}|${Buffer.from(name).toHex().replace(/../g, "\\\\x$&")})`),
)

/** Of three nf_tables types (new, get, delete) the second reads. */
const NF_TABLES = 10

/** Prefix for a command; its trace is written to `file` on the machine. */
export function withTrace(file: string): string[] {
  return [...TRACE.split(" "), file]
}

/** Every call that creates, changes or deletes an object, a line each; without the first for each of DAEMON_TABLES. */
export function tracedWrites(machine: TestHost, file: string): string[] {
  const lines = machine.read(file).split("\n")
  const creations = DAEMON_TABLES.map((table) => lines.findIndex((line) => table.test(line)))
  return lines.filter(
    (line, at) => !creations.includes(at) && (NAMED.test(line) || BATCHED_DELETION.test(line) || isUnnamedWrite(line)),
  )
}

function isUnnamedWrite(line: string): boolean {
  const types = [...line.matchAll(UNNAMED)].map((found) => Number.parseInt(found[1] ?? "", 16))
  return types.some((type) => (type >> 8 === NF_TABLES ? (type & 0xff) % 3 !== 1 : (type & 3) !== 2))
}
