/** Many instances and watchers in Consul's registry, of ovl or of Consul itself, for tests and benchmarks. */
import { HttpConnection, type HttpResponse, type ServerAddress } from "./http-connection.ts"

const REGISTERING_CONNECTIONS = 16
/** The server's backlog of connections is bounded. */
const OPENED_AT_ONCE = 100
/** Longer than a blocking query waits. */
const WATCH_TIMEOUT_MS = 900_000

/** The ID of the check of a service's instance number `at`. */
export const checkId = (service: string, at: number): string => `service:${service}-${at}`

/** Registers the instances numbered from `first` of each service, with a TTL check that passes for an hour. */
export async function registerInstances(agent: ServerAddress, services: string[], count: number, first = 0) {
  const left = services.flatMap((Name) => Array.from({ length: count }, (_, at) => ({ Name, at: first + at })))
  const register = async () => {
    const connection = new HttpConnection(agent)
    for (let next = left.pop(); next; next = left.pop()) {
      const { Name, at } = next
      const service = { Name, ID: `${Name}-${at}`, Address: "10.1.0.1", Port: 10_000 + at, Tags: ["v1", "http"] }
      const body = JSON.stringify({ ...service, Check: { TTL: "1h", Status: "passing" } })
      await connection.ask("PUT", "/v1/agent/service/register", body)
    }
    connection.close()
  }
  await Promise.all(Array.from({ length: REGISTERING_CONNECTIONS }, register))
}

/** A client that follows one path by blocking queries, on a connection of its own. */
export class Watcher {
  readonly #connection: HttpConnection
  readonly #target: string
  #index = "0"

  /** `target` has a query. Each watcher has read the present state. */
  static async open(agent: ServerAddress, targets: readonly string[]): Promise<Watcher[]> {
    const watchers = targets.map((target) => new Watcher(agent, target))
    for (let at = 0; at < watchers.length; at += OPENED_AT_ONCE)
      await Promise.all(watchers.slice(at, at + OPENED_AT_ONCE).map((each) => each.next()))
    return watchers
  }

  private constructor(agent: ServerAddress, target: string) {
    this.#connection = new HttpConnection(agent)
    this.#target = target
  }

  /** The answer after the next change. Rejects when the watcher is closed. */
  async next(): Promise<HttpResponse> {
    const target = `${this.#target}&index=${this.#index}&wait=10m`
    const response = await this.#connection.request({ method: "GET", target, body: "" }, WATCH_TIMEOUT_MS)
    if (response.status !== 200) throw new Error(`GET ${target}: ${response.status} ${response.body}`)
    this.#index = response.headers.get("x-consul-index")!
    return response
  }

  close(): void {
    this.#connection.close()
  }
}
