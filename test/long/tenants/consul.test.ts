/** The matrix of Consul's API for all kinds of callers. */
import { describe } from "bun:test"
import { KINDS, ON_LIMITED_NODE, testKinds } from "../../contract/api-tenants-matrix.ts"

describe("on a server", () => testKinds("server", KINDS))
describe("on a client", () => testKinds("client", [...KINDS, ...ON_LIMITED_NODE]))
