/**
 * `bun load-program.ts PREFIX SOCKET...`: writes keys through the daemons' sockets in turn until its standard input ends, then
 * prints the acknowledged ones. It is a process of its own because tests run commands synchronously, which would look like a
 * pause of the cluster. A number on its standard input is the new pause between two writes, in milliseconds.
 */
import type { LoadResult } from "./servers.ts"
import { pace } from "./wait.ts"

const REQUEST_TIMEOUT_MS = 5_000

const [prefix, ...sockets] = process.argv.slice(2)
let stopped = false
process.stdin.on("end", () => {
  stopped = true
})
let pauseMs = 0
let wake = () => {}
process.stdin.on("data", (text) => {
  pauseMs = Number(`${text}`.trim().split("\n").at(-1))
  wake()
})

async function put(unix: string, key: string, value: string): Promise<boolean> {
  try {
    const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS)
    const answer = await fetch(`http://ovl/v1/kv/${key}`, { method: "PUT", body: value, unix, signal })
    return (await answer.text()) === "true"
  } catch {
    return false
  }
}

const result: LoadResult = { acknowledged: [], failed: 0 }
for (let n = 0; !stopped; n++) {
  const key = `${prefix}/${n}`
  if (await put(sockets[n % sockets.length]!, key, String(n))) {
    result.acknowledged.push([key, String(n)])
  } else {
    result.failed++
  }
  await new Promise<void>((resolve) => {
    wake = resolve
    void pace(pauseMs).then(resolve)
  })
}
process.stdout.write(JSON.stringify(result))
