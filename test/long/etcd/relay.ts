/** Stands between a server and one member of etcd, to delay, cut or lose its requests. */

/** `exceed quota`: as etcd does, the request is executed and then answered with an error. A response is sent in etcd's place. */
export type Fate = "pass" | "hang" | "refuse" | "lose answer" | "exceed quota" | Response

export class Relay {
  /** Decides about each request. */
  fate: (path: string, body: string) => Fate | Promise<Fate> = () => "pass"
  /** Called when etcd has answered a request. */
  onAnswer: (path: string, body: string) => void = () => {}
  /** Size of the longest answer to a read. */
  longestRead = 0
  readonly #server: Bun.Server<undefined>

  constructor(readonly target: string) {
    const pass = async (request: Request): Promise<Response> => {
      const { pathname } = new URL(request.url)
      const body = await request.text()
      const fate = await this.fate(pathname, body)
      if (fate instanceof Response) return fate
      if (fate === "hang") await new Promise((resolve) => request.signal.addEventListener("abort", resolve))
      if (fate === "hang" || fate === "refuse") return new Response("cut", { status: 502 })
      const answer = await fetch(target + pathname, { method: request.method, body: body || undefined, proxy: false })
      if (pathname === "/v3/kv/range")
        this.longestRead = Math.max(this.longestRead, (await answer.clone().bytes()).length)
      this.onAnswer(pathname, body)
      if (fate === "exceed quota")
        return Response.json({ code: 8, message: "etcdserver: mvcc: database space exceeded" }, { status: 429 })
      return fate === "pass"
        ? new Response(answer.body, { status: answer.status })
        : new Response("lost", { status: 502 })
    }
    const error = () => new Response("failed", { status: 502 })
    this.#server = Bun.serve({ hostname: "127.0.0.1", port: 0, idleTimeout: 0, fetch: pass, error })
  }

  get url(): string {
    return `http://127.0.0.1:${this.#server.port}`
  }

  /** Sends a copy of an earlier transaction to etcd, like a member that was stalled with it. */
  async deliverLate(body: string): Promise<void> {
    const answer = await fetch(`${this.target}/v3/kv/txn`, { method: "POST", body, proxy: false })
    if (!answer.ok) throw new Error(await answer.text())
  }

  [Symbol.dispose](): void {
    void this.#server.stop(true)
  }
}

/** Whether a request appends a record. */
export function isAppend(path: string, body: string): boolean {
  if (path !== "/v3/kv/txn") return false
  const { success } = JSON.parse(body) as { success: { request_put?: { key: string } }[] }
  return atob(success[0]?.request_put?.key ?? "").includes("/@log/")
}
