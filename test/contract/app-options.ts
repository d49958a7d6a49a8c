import type { AppOptions } from "../../src/api/app.ts"
import { silentLog } from "../../src/base/log.ts"

/** The options of an application with Consul's default limits, and without a log, an audit or the routes of plugins. */
export const PLAIN_APP: AppOptions = { log: silentLog, consul: {}, audit: null, pluginRoutes: [] }
