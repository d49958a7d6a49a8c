/** Reads and sets the offload features of an interface in this thread's namespace, as `ethtool -k` and `-K` do. */
import { addressOf } from "../ffi.ts"
import { closeAfter, ioctl } from "../libc.ts"
import { AF_UNIX, SOCK_CLOEXEC, SOCK_DGRAM, socket } from "./sockets.ts"

// These constants are from include/uapi/linux/sockios.h and ethtool.h.
const SIOCETHTOOL = 0x8946
const COMMAND = { strings: 0x1b, setInfo: 0x37, getFeatures: 0x3a, setFeatures: 0x3b } as const
const ETH_SS_FEATURES = 4
const STRING_BYTES = 32
const IFREQ_BYTES = 40
/** The length of the name in `struct ifreq`. The address of the command follows the name. */
const NAME_BYTES = 16
/** The features are bits in blocks of this size. */
const BLOCK_BITS = 32
/** The command's number and the count of the blocks precede the blocks. */
const HEADER_WORDS = 2
/** The words of `struct ethtool_get_features_block` and `struct ethtool_set_features_block`. */
const GET_BLOCK = { words: 4, active: 2 } as const
const SET_BLOCK = { words: 2, valid: 0, requested: 1 } as const

/** Whether each feature is on, by the kernel's name for it, such as `rx-gro`. */
export type Features = Readonly<Record<string, boolean>>

/** The kernel's names of the features in the order of their bits, which is the same for all interfaces. */
let names: string[] | undefined

/** Returns true if the interface's features are as given. A feature that the kernel lacks is off. */
export function hasFeatures(device: string, wanted: Features): boolean {
  const blocks = call(device, featuresCommand(device, COMMAND.getFeatures, GET_BLOCK.words))
  return Object.entries(wanted).every(([name, isOn]) => {
    const place = placeOf(device, name, GET_BLOCK.words)
    return isOn === (place !== null && (blocks[place.word + GET_BLOCK.active]! & place.mask) !== 0)
  })
}

/** Requests the features. The kernel ignores those that it cannot give, which `hasFeatures` then shows. */
export function setFeatures(device: string, wanted: Features): void {
  const command = featuresCommand(device, COMMAND.setFeatures, SET_BLOCK.words)
  for (const [name, isOn] of Object.entries(wanted)) {
    const place = placeOf(device, name, SET_BLOCK.words)
    if (place === null) continue
    command[place.word + SET_BLOCK.valid]! |= place.mask
    if (isOn) command[place.word + SET_BLOCK.requested]! |= place.mask
  }
  call(device, command)
}

function featuresCommand(device: string, number: number, wordsPerBlock: number): Uint32Array {
  const blocks = Math.ceil(featureNames(device).length / BLOCK_BITS)
  const command = new Uint32Array(HEADER_WORDS + blocks * wordsPerBlock)
  command.set([number, blocks])
  return command
}

/** Returns the first word of a feature's block in a command, and the feature's bit; null for an unknown feature. */
function placeOf(device: string, name: string, wordsPerBlock: number): { word: number; mask: number } | null {
  const bit = featureNames(device).indexOf(name)
  if (bit < 0) return null
  return { word: HEADER_WORDS + Math.floor(bit / BLOCK_BITS) * wordsPerBlock, mask: 1 << (bit % BLOCK_BITS) }
}

function featureNames(device: string): string[] {
  if (names) return names
  // `struct ethtool_sset_info` has the command, a reserved word, a mask of 64 bits, and then the set's size.
  const count = call(device, Uint32Array.of(COMMAND.setInfo, 0, 1 << ETH_SS_FEATURES, 0, 0)).at(-1)!
  const header = Uint32Array.of(COMMAND.strings, ETH_SS_FEATURES, count)
  const command = new Uint32Array(header.length + (count * STRING_BYTES) / Uint32Array.BYTES_PER_ELEMENT)
  command.set(header)
  const strings = Buffer.from(call(device, command).buffer, header.byteLength)
  const nameAt = (bit: number) => strings.toString("latin1", bit * STRING_BYTES, (bit + 1) * STRING_BYTES)
  names = Array.from({ length: count }, (_, bit) => nameAt(bit).replace(/\0.*/s, ""))
  return names
}

/** Sends a command, and returns it as the kernel has filled it in. Throws `LinuxError`. */
function call(device: string, command: Uint32Array): Uint32Array {
  const request = Buffer.alloc(IFREQ_BYTES)
  request.write(device, 0, NAME_BYTES - 1)
  request.writeBigUInt64LE(addressOf(new Uint8Array(command.buffer)), NAME_BYTES)
  closeAfter(socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0), (fd) =>
    ioctl(fd, SIOCETHTOOL, request, `SIOCETHTOOL ${device}`),
  )
  return command
}
