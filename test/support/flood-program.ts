/** `flood-program.ts ADDRESS BYTES SECONDS`: sends UDP packets to the discard port as fast as it can. */
import { sendto, SOCK_DGRAM, socket } from "../../src/linux/net/sockets.ts"
import { AF_INET, socketAddress } from "../../src/linux/net/ip-sockets.ts"
import { ipBytes } from "../../src/model/addresses/ip.ts"

const DISCARD_PORT = 9
const [address, bytes, seconds] = process.argv.slice(2)
const fd = socket(AF_INET, SOCK_DGRAM, 0)
const packet = new Uint8Array(Number(bytes))
const to = socketAddress(ipBytes(address!), DISCARD_PORT)
for (const end = performance.now() + 1_000 * Number(seconds); performance.now() < end;) sendto(fd, packet, to)
