/**
 * A program between ovl and Docker's socket, which prints the first line of each request. It reads its settings from a
 * JSON file for each message.
 *
 *   bun docker-proxy.ts SOCKET SETTINGS
 */
import { readFileSync } from "node:fs"
import { connect, createServer } from "node:net"

export interface ProxySettings {
  /** Requests that begin with this are refused, as by an authorization plugin. */
  refuses?: string
  /** Two digits, which replace the first number of the engine's version. */
  version?: string
}

const REFUSAL = JSON.stringify({ message: "authorization denied" })
const [socket = "", file = ""] = process.argv.slice(2)
const settings = () => JSON.parse(readFileSync(file, "utf8")) as ProxySettings

createServer((client) => {
  const docker = connect("/run/docker.sock")
  for (const [one, other] of [[client, docker] as const, [docker, client] as const])
    one.on("error", () => other.destroy()).on("close", () => other.end())
  client.on("data", (chunk) => {
    const line = /^[A-Z]+ \/\S*/.exec(chunk.toString())?.[0]
    if (line) console.log(line)
    const { refuses } = settings()
    if (!refuses || !line?.startsWith(refuses)) return void docker.write(chunk)
    client.end(`HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Length: ${REFUSAL.length}\r\n\r\n${REFUSAL}`)
  })
  docker.on("data", (chunk) => {
    const { version } = settings()
    const text = chunk.toString("latin1")
    client.write(version ? text.replaceAll(/(?<="(Server)?Version":")\d\d/g, version) : text, "latin1")
  })
}).listen(socket, () => console.log("listening"))
