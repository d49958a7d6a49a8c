/** The TCP ports of names such as `http`. */
import { readFileSync } from "node:fs"
import { tryOr } from "../base/errors.ts"

/** For hosts without /etc/services, which minimal images are. */
const COMMON = "ftp 21/tcp\nssh 22/tcp\ntelnet 23/tcp\nsmtp 25/tcp\nhttp 80/tcp\nhttps 443/tcp"

/** By services(5), in any case; null if the name is unknown. */
export function tcpPortNamed(name: string): number | null {
  const lines = `${tryOr("", () => readFileSync("/etc/services", "latin1"))}\n${COMMON}`.toLowerCase().split("\n")
  for (const line of lines) {
    const [official, port = "", ...aliases] = line.replace(/#.*/, "").trim().split(/\s+/)
    if (port.endsWith("/tcp") && [official, ...aliases].includes(name.toLowerCase())) return Number.parseInt(port, 10)
  }
  return null
}
