/**
 * `serve PORT WORD` answers each datagram with the word. `ask ADDRESS PORT` sends one datagram after another, each as a
 * new connection, which passes the NAT rules. It prints text from its input with the answer to the next datagram. None
 * is repeated, so nothing is printed after a loss.
 */
import { createSocket } from "node:dgram"
import { pace } from "./wait.ts"

const PAUSE_MS = 2
let input = ""

function serve(port: number, word: string): void {
  const socket = createSocket("udp4")
  socket.on("message", (_, from) => socket.send(word, from.port, from.address))
  // Bun reports the ICMP error for an answer whose client has no socket, as another node's probe of the port has none.
  socket.on("error", (error: NodeJS.ErrnoException) => {
    if (error.code !== "ECONNREFUSED") throw error
  })
  socket.bind(port, () => process.stdout.write("listens\n"))
}

function ask(address: string, port: number): void {
  const socket = createSocket("udp4")
  const text = input
  input = ""
  socket.once("message", (answer) => {
    if (text !== "") process.stdout.write(`${text} ${answer}\n`)
    socket.close()
    void pace(PAUSE_MS).then(() => ask(address, port))
  })
  socket.send("?", port, address)
}

const [mode, first = "", second = ""] = process.argv.slice(2)
if (mode === "serve") serve(Number(first), second)
else {
  process.stdin.on("data", (text) => {
    input += text
  })
  ask(first, Number(second))
}
