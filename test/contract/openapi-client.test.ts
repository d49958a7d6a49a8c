/** A client that oazapfts generates from /openapi.json compiles and works. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { copyFileSync, symlinkSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { type Fixture, openFixture } from "./api-fixture.ts"

const MODULES = join(import.meta.dir, "../../node_modules")

let fixture: Fixture
beforeAll(async () => {
  fixture = await openFixture()
})
afterAll(() => fixture.close())

interface Operation {
  operationId?: string
  requestBody?: { required?: boolean }
}

async function operations(): Promise<Operation[]> {
  const { paths } = (await fixture.client.openApi()) as { paths: Record<string, Record<string, Operation>> }
  return Object.values(paths).flatMap(({ parameters, ...methods }) => Object.values(methods))
}

test("every operation has an id of its own", async () => {
  const ids = (await operations()).map(({ operationId }) => operationId)
  expect(ids.filter((id) => !/^[a-z][A-Za-z]+$/.test(id ?? ""))).toEqual([])
  expect(ids.filter((id, at) => ids.indexOf(id) !== at)).toEqual([])
})

test("a body is required unless all its fields are optional", async () => {
  const all = await operations()
  const isRequired = (id: string) => all.find(({ operationId }) => operationId === id)?.requestBody?.required
  expect(["createNetwork", "attachEndpoint", "putKey", "createToken"].map(isRequired)).toEqual([
    true,
    true,
    true,
    false,
  ])
})

async function run(program: string, ...args: string[]): Promise<void> {
  const child = Bun.spawn([process.execPath, join(MODULES, ".bin", program), ...args], {
    cwd: fixture.dir,
    stderr: "pipe",
  })
  const [stdout, stderr, status] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
    child.exited,
  ])
  expect({ status, output: stdout + stderr }).toEqual({ status: 0, output: "" })
}

test("a generated client manages networks, keys and sessions", async () => {
  const file = (name: string) => join(fixture.dir, name)
  writeFileSync(file("openapi.json"), await (await fetch(`${fixture.url}/openapi.json`)).text())
  symlinkSync(MODULES, file("node_modules"))
  copyFileSync(join(import.meta.dir, "openapi-client-use.ts.txt"), file("use.ts"))
  await run("oazapfts", "openapi.json", "client.ts")
  await run("tsc", "--strict", "--noEmit", "--skipLibCheck", "--allowImportingTsExtensions", "use.ts")
  const { use } = await import(file("use.ts"))
  expect(await use(fixture.url, fixture.tokens.server)).toEqual({
    created: 201,
    networks: ["red"],
    writes: [true, false, true, true, false, true],
    entry: ["config/web/a b", btoa("1")],
    isLocked: true,
    names: ["config/web/"],
    raw: "4",
    missing: 404,
    removed: 204,
  })
})
