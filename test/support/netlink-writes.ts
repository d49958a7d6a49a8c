/** Records the writes of a program to the kernel with strace. Unlike a netlink monitor this includes requests without an effect. */
import type { TestHost } from "./host.ts"

const TRACE = "strace -f -qq -s 8 -e trace=sendto,sendmsg,pwrite64,mount,umount2 -o"
const NAMED = /nlmsg_type=\S*(RTM_NEW|RTM_DEL|RTM_SET|NFT_MSG_NEW|NFT_MSG_DEL)\w+|\bu?mount2?\(/
/** Batched deletions: libc threads first try pwrite on the socket, which fails with ESPIPE. */
const BATCHED_DELETION = /\bpwrite64\(.* = -1 ESPIPE|<\.\.\. pwrite64 resumed>.* = -1 ESPIPE/
/** strace cannot name requests on sockets of another namespace. Of four rtnetlink types (new, del, get, set) the third reads. */
const UNNAMED = /nlmsg_type=0x([0-9a-f]+) /g

/** The table `ovl-notrack` ends with its daemon, so each start creates it. strace prints eight bytes, maybe as hex. */
const UNTRACKED_TABLE = /NFT_MSG_NEWTABLE.*(ovl-notr|\\x6f\\x76\\x6c\\x2d\\x6e\\x6f\\x74\\x72)/

/** Of three nf_tables types (new, get, delete) the second reads. */
const NF_TABLES = 10

/** Prefix for a command; its trace is written to `file` on the machine. */
export function withTrace(file: string): string[] {
  return [...TRACE.split(" "), file]
}

/** Every call that creates, changes or deletes an object, a line each; without the first that creates UNTRACKED_TABLE. */
export function tracedWrites(machine: TestHost, file: string): string[] {
  const lines = machine.read(file).split("\n")
  const creation = lines.findIndex((line) => UNTRACKED_TABLE.test(line))
  return lines.filter(
    (line, at) => at !== creation && (NAMED.test(line) || BATCHED_DELETION.test(line) || isUnnamedWrite(line)),
  )
}

function isUnnamedWrite(line: string): boolean {
  const types = [...line.matchAll(UNNAMED)].map((found) => Number.parseInt(found[1] ?? "", 16))
  return types.some((type) => (type >> 8 === NF_TABLES ? (type & 0xff) % 3 !== 1 : (type & 3) !== 2))
}
