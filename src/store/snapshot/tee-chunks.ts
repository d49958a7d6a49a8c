/** Yields the chunks, each after `take` has finished with it. */
export async function* teeChunks(
  chunks: AsyncIterable<Uint8Array>,
  take: (chunk: Uint8Array) => Promise<void>,
): AsyncGenerator<Uint8Array> {
  for await (const chunk of chunks) {
    await take(chunk)
    yield chunk
  }
}
