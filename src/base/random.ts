/** The source of randomness is a parameter, so that tests and the simulation are reproducible. */
export interface Random {
  bytes(length: number): Uint8Array
}

export function hex(bytes: Uint8Array): string {
  return bytes.toHex()
}

/** A random identifier of `length` hexadecimal digits. Networks and endpoints have 64, as Docker's do. */
export function randomHex(random: Random, length: number): string {
  return hex(random.bytes(Math.ceil(length / 2))).slice(0, length)
}
