/** Records the writes of a program to the kernel with strace. Unlike a netlink monitor this includes requests without an effect. */
import type { TestHost } from "./host.ts"

const TRACE = "strace -f -qq -s 8 -e trace=sendto,sendmsg,pwrite64,mount,umount2 -o"
const NAMED = /nlmsg_type=\S*(RTM_NEW|RTM_DEL|RTM_SET|NFT_MSG_NEW|NFT_MSG_DEL)\w+|\bu?mount2?\(/
/** Batched deletions: libc threads first try pwrite on the socket, which fails with ESPIPE. */
const BATCHED_DELETION = /\bpwrite64\(.* = -1 ESPIPE|<\.\.\. pwrite64 resumed>.* = -1 ESPIPE/
/** strace cannot name requests on sockets of another namespace. Of four rtnetlink types (new, del, get, set) the third reads. */
const UNNAMED = /nlmsg_type=0x([0-9a-f]+) /g

/** Of three nf_tables types (new, get, delete) the second reads. */
const NF_TABLES = 10

/** Prefix for a command; its trace is written to `file` on the machine. */
export function withTrace(file: string): string[] {
  return [...TRACE.split(" "), file]
}

/** Every call that creates, changes or deletes an object, a line each. */
export function tracedWrites(machine: TestHost, file: string): string[] {
  return machine
    .read(file)
    .split("\n")
    .filter((line) => NAMED.test(line) || BATCHED_DELETION.test(line) || isUnnamedWrite(line))
}

function isUnnamedWrite(line: string): boolean {
  const types = [...line.matchAll(UNNAMED)].map((found) => Number.parseInt(found[1] ?? "", 16))
  return types.some((type) => (type >> 8 === NF_TABLES ? (type & 0xff) % 3 !== 1 : (type & 3) !== 2))
}
