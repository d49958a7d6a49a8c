/**
 * `bun transmit-checksums.ts DEVICE [on|off]`: sets transmit checksum offload as `ethtool -K DEVICE tx` does, or prints it, for
 * machines without ethtool.
 */
import { ptr } from "bun:ffi"
import { close, ioctl } from "../../src/linux/libc.ts"
import { AF_PACKET, SOCK_DGRAM, socket } from "../../src/linux/net/sockets.ts"

/** include/uapi/linux/sockios.h and ethtool.h */
const SIOCETHTOOL = 0x8946
const ETHTOOL_GTXCSUM = 0x16
const ETHTOOL_STXCSUM = 0x17
/** `struct ifreq`: a name of 16 bytes, here followed by a pointer. */
const IFREQ_BYTES = 40

if (import.meta.main) {
  const [device = "", wanted] = process.argv.slice(2)
  const value = Uint32Array.of(wanted ? ETHTOOL_STXCSUM : ETHTOOL_GTXCSUM, wanted === "on" ? 1 : 0)
  const request = Buffer.alloc(IFREQ_BYTES)
  request.write(device)
  request.writeBigUInt64LE(BigInt(ptr(value)), 16)
  const fd = socket(AF_PACKET, SOCK_DGRAM, 0)
  ioctl(fd, SIOCETHTOOL, request, `SIOCETHTOOL ${device}`)
  close(fd)
  console.log(value[1] === 1 ? "on" : "off")
}
