/** Creates tap devices (Documentation/networking/tuntap.rst); rtnetlink can only change and delete them. */
import { close, ioctl, O_RDWR, open } from "./libc.ts"

// include/uapi/linux/if_tun.h
const TUNSETIFF = 0x400454ca
const TUNSETPERSIST = 0x400454cb
const TUNSETOWNER = 0x400454cc
const IFF_TAP = 0x0002
const IFF_NO_PI = 0x1000
const IFF_VNET_HDR = 0x4000
const IFF_TUN_EXCL = 0x8000
/** `struct ifreq`: the name, then the flags. */
const IFREQ_BYTES = 40
const NAME_BYTES = 16

/**
 * Creates a persistent tap device that root and `uid` may open; one without an owner would be open to every user. It
 * disappears again unless `prepare` returns. Throws `LinuxError`: EBUSY if the name is taken.
 */
export function createTap(name: string, uid: number, prepare: () => void): void {
  const fd = open("/dev/net/tun", O_RDWR)
  try {
    const request = Buffer.alloc(IFREQ_BYTES)
    request.write(name, 0, NAME_BYTES - 1)
    request.writeUInt16LE(IFF_TAP | IFF_NO_PI | IFF_VNET_HDR | IFF_TUN_EXCL, NAME_BYTES)
    ioctl(fd, TUNSETIFF, request, "TUNSETIFF")
    ioctl(fd, TUNSETOWNER, uid, "TUNSETOWNER")
    prepare()
    ioctl(fd, TUNSETPERSIST, 1, "TUNSETPERSIST")
  } finally {
    close(fd)
  }
}
