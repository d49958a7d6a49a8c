/** Consul's HTTP API and DNS as a program on a test host uses them, and web servers to register. */
import type { TestHost } from "./host.ts"

export const DNS_OPTION = ["--dns", "127.0.0.1:8600"]

/** A request to the host's agent; `path` is below `/v1/`. With a body it is a PUT. Throws unless the status is 200. */
export function agentRequest<T = unknown>(host: TestHost, path: string, body?: object): T {
  const put = body === undefined ? [] : ["-X", "PUT", "--data-binary", JSON.stringify(body)]
  return JSON.parse(host.run(["curl", "-sSg", "--fail-with-body", ...put, `127.0.0.1:8500/v1/${path}`]) || "null")
}

/** The data of the answer's records, sorted. */
export function dig(host: TestHost, question: string): string[] {
  return host.run(`dig @127.0.0.1 -p 8600 +short ${question}`).split("\n").filter(Boolean).sort()
}

/** Starts a web server that has `files`, and waits until it listens. */
export function serveFiles(host: TestHost, port: number, files: Record<string, string>): void {
  host.run(`mkdir /run/www-${port}`)
  for (const [name, input] of Object.entries(files)) host.run(`tee /run/www-${port}/${name}`, { input })
  host.sh(`busybox httpd -p ${port} -h /run/www-${port} </dev/null >/dev/null 2>&1`)
}

/** The distinct answers of a proxy to several requests, sorted; a failure is its status, `000` without a connection. */
export function answersOf(host: TestHost, url: string): string[] {
  const { stdout } = host.try(["curl", "-sf", "-w", " %{http_code}\\n", ...Array(6).fill(url)])
  const lines = stdout.trimEnd().split("\n")
  return [...new Set(lines.map((line) => line.replace(/ 200$/, "").trim()))].sort()
}
