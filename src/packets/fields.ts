/** Fields of packets in network byte order. */

export type Bytes = Uint8Array | readonly number[]

export function concat(...parts: Bytes[]): Uint8Array {
  return Uint8Array.from(parts.flatMap((part) => [...part]))
}

export function uint16(value: number): number[] {
  return [(value >>> 8) & 0xff, value & 0xff]
}

export function uint32(value: number): number[] {
  return [...uint16(value >>> 16), ...uint16(value)]
}

/** Bytes past the end count as zero. */
export function readUint16(bytes: Uint8Array, at: number): number {
  return ((bytes[at] ?? 0) << 8) | (bytes[at + 1] ?? 0)
}

export function sameBytes(a: Bytes, b: Bytes): boolean {
  return a.length === b.length && a.every((byte, at) => byte === b[at])
}

export function macBytes(mac: string): number[] {
  return mac.split(":").map((byte) => Number.parseInt(byte, 16))
}

/** The network mask of a prefix length, for addresses of `length` bytes. */
export function maskBytes(prefix: number, length: number): number[] {
  return Array.from({ length }, (_, at) => (0xff00 >> Math.max(0, Math.min(8, prefix - at * 8))) & 0xff)
}
