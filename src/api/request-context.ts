/**
 * Facts about a request that the listener adds: the listener itself and the undecoded request target. The request cannot
 * influence them otherwise.
 */
import type { LocalUsers } from "./local-users.ts"

/**
 * The listener that received a request.
 * `mayBeProxied` means that a listener without TLS accepts any host name, as a TLS listener does. Such a listener must
 * require a token.
 * `peer` marks a request that the named node forwarded over mutual TLS. If `tenants` is set, the request can access
 * only these tenants.
 * `gateway` marks a request of a workload to its network's gateway address. `isOwnName` returns true for a name that
 * a record of the network gives to the gateway.
 */
export type Listener =
  | { kind: "unix" }
  | { kind: "tcp"; loopback: boolean; scheme: "http" | "https"; mayBeProxied?: boolean | undefined }
  | { kind: "peer"; node: string; tenants?: readonly string[] | undefined }
  | { kind: "gateway"; networkId: string; workload: string; isOwnName?: (name: string) => boolean }

export interface Bindings {
  listener: Listener
  /** Path and query, undecoded. */
  target: string
  /** Address and port of a TCP client; only valid until the response is sent. */
  remote(): string
  /** The user that is connected to the Unix socket, if it is certain; only valid until the response is sent. */
  user?(): string | undefined
  /** Set on a loopback listener that needs no token. */
  localUser?: LocalUser | undefined
  /** Allows the request to take longer than the listener's idle timeout. */
  disableIdleTimeout(): void
}

export interface LocalUser {
  /** Returns the owner of the client's socket, or null if it is not found; only valid until the response is sent. */
  uid(): number | null
  users: LocalUsers
}

export interface AppEnv {
  Bindings: Bindings
}

/** The interface of the application for all listeners. */
export interface Application {
  fetch(request: Request, bindings: Bindings): Response | Promise<Response>
}

/** The path of a target, still encoded. */
export function pathOf(target: string): string {
  const query = target.indexOf("?")
  return query < 0 ? target : target.slice(0, query)
}

/** The query of a target without its question mark, still encoded; empty without a query. */
export function queryOf(target: string): string {
  const query = target.indexOf("?")
  return query < 0 ? "" : target.slice(query + 1)
}

/**
 * Path and query of `request.url`. Bun.serve gives an absolute URL with a normalised path (`..`, `\`), or the bare target
 * when the request has no usable Host.
 */
export function targetOf(url: string): string {
  if (url.startsWith("/")) return url
  const scheme = url.indexOf("://")
  const path = scheme < 0 ? -1 : url.indexOf("/", scheme + 3)
  return path < 0 ? "/" : url.slice(path)
}
