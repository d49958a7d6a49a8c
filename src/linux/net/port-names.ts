/** The TCP ports of names such as `http`. */
import { readTextOrEmpty } from "../files/atomic-files.ts"

/** Common entries for hosts without /etc/services, such as minimal images. */
const COMMON = "ftp 21/tcp\nssh 22/tcp\ntelnet 23/tcp\nsmtp 25/tcp\nhttp 80/tcp\nhttps 443/tcp"

/** Looks up a TCP port by its name in services(5), ignoring case. Returns null if the name is unknown. */
export function tcpPortNamed(name: string): number | null {
  const lines = `${readTextOrEmpty("/etc/services")}\n${COMMON}`.toLowerCase().split("\n")
  for (const line of lines) {
    const [official, port = "", ...aliases] = line.replace(/#.*/, "").trim().split(/\s+/)
    if (port.endsWith("/tcp") && [official, ...aliases].includes(name.toLowerCase())) return Number.parseInt(port, 10)
  }
  return null
}
