/** Where a cluster's state is in etcd, and how to log in there. */

export interface EtcdSettings {
  /** Client URLs of members of one etcd, such as `https://10.0.0.1:2379`. */
  endpoints: readonly string[]
  /** ovl's keys begin with `<prefix>/@`. A prefix has no `@`, so `/a` and `/a/b` share no keys. */
  prefix: string
  /** Called at the start and after each failed request, so that renewed files need no restart. */
  credentials?: () => EtcdCredentials
}

export interface EtcdCredentials {
  /** PEM texts. Without `ca`, the system's authorities are trusted. */
  tls?: { ca?: string; cert?: string; key?: string }
  login?: { name: string; password: string }
}
