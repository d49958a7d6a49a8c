/** Reads and strips 64-bit little-endian ELF files. The offsets are those of the file header and a program header in elf(5). */
const E_PHOFF = 32
const E_SHOFF = 40
const E_PHENTSIZE = 54
const E_PHNUM = 56
const E_SHNUM = 60
const E_SHSTRNDX = 62
const P_OFFSET = 8
const P_FILESZ = 32
const PT_INTERP = 3

/** `start` and `end` are offsets in the file. */
interface Segment {
  type: number
  start: number
  end: number
}

function segmentsOf(file: Uint8Array): Segment[] {
  const view = new DataView(file.buffer, file.byteOffset, file.byteLength)
  if (view.getUint32(0, false) !== 0x7f454c46 || file[4] !== 2 || file[5] !== 1)
    throw new Error("not a 64-bit little-endian ELF file")
  const offsetAt = (position: number) => Number(view.getBigUint64(position, true))
  return Array.from({ length: view.getUint16(E_PHNUM, true) }, (_, index) => {
    const header = offsetAt(E_PHOFF) + index * view.getUint16(E_PHENTSIZE, true)
    const start = offsetAt(header + P_OFFSET)
    return { type: view.getUint32(header, true), start, end: start + offsetAt(header + P_FILESZ) }
  })
}

/** The C library that an executable runs with, by the name of its dynamic loader. Throws for any other loader. */
export function cLibraryOf(executable: Uint8Array): "glibc" | "musl" {
  const segment = segmentsOf(executable).find(({ type }) => type === PT_INTERP)
  if (segment === undefined) throw new Error("the runtime is linked statically, so it cannot load the LMDB addon")
  const [loader = ""] = new TextDecoder().decode(executable.subarray(segment.start, segment.end)).split("\0")
  if (/\/ld-linux[^/]*$/.test(loader)) return "glibc"
  if (/\/ld-musl[^/]*$/.test(loader)) return "musl"
  throw new Error(`the runtime's loader ${loader} is neither glibc's nor musl's`)
}

/**
 * A library without symbols, debugging information and section headers: all that `dlopen` needs is in the segments, which
 * come first. `strip` does the same, but is missing on most machines.
 */
export function stripElf(library: Uint8Array): Uint8Array {
  const stripped = new Uint8Array(library.subarray(0, Math.max(...segmentsOf(library).map(({ end }) => end))))
  const view = new DataView(stripped.buffer)
  view.setBigUint64(E_SHOFF, 0n, true)
  view.setUint16(E_SHNUM, 0, true)
  view.setUint16(E_SHSTRNDX, 0, true)
  return stripped
}
