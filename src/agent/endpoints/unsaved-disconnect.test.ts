/** `network disconnect` without an endpoint changes only a state file, so it must fail if a boot would undo it. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { silentLog } from "../../base/log.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { clusterStateOf, endpointRecord, NODE_1, networkRecord, RED } from "../../overlay/fixture.ts"
import { STATE_FILES, type StateFileKind } from "../host/data-files.ts"
import { StateFiles } from "../host/state-file.ts"
import { LostAttachments, type LostAttachmentsOptions } from "./lost-attachments.ts"
import { SecureContainers } from "./secure-containers.ts"

const red = networkRecord(RED, 256)
const clusterState = clusterStateOf({ nodes: [], networks: [red], endpoints: [] })
const node = { nodeId: NODE_1, clusterId: "cluster", clusterState }
let stateFiles: StateFiles
const loseDisk = () => rmSync(stateFiles.dataDir, { recursive: true, force: true })

beforeEach(() => {
  stateFiles = new StateFiles(mkdtempSync(join(tmpdir(), "ovl-disconnect-")), systemClock, silentLog)
})
afterEach(() => {
  stateFiles.close()
  loseDisk()
})

/** Gives the node its disk back, and returns the file's text at the answer to `command`. */
async function savedAfter(command: () => void, kind: StateFileKind): Promise<string> {
  await stateFiles.commit()
  mkdirSync(stateFiles.dataDir)
  command()
  await stateFiles.commit()
  return readFileSync(stateFiles.pathOf(kind), "utf8")
}

test("the release of a container from a secure network fails if it is not saved, and its repetition saves it", async () => {
  const marks = ["a", "b"].map((id) => ({ network: red.name, program: "cni", id, workload: id, refused: false }))
  writeFileSync(stateFiles.pathOf(STATE_FILES.secureContainers), JSON.stringify(marks))
  const containers = new SecureContainers({ ...node, stateFiles, former: { all: [] } })
  loseDisk()
  expect(() => containers.release(red, "a")).toThrow(`cannot use ${stateFiles.dataDir}`)
  expect(containers.release(red, "other")).toBe(false)
  const text = await savedAfter(() => containers.release(red, "a"), STATE_FILES.secureContainers)
  expect(JSON.parse(text)).toEqual([marks[1]])
})

test("the end of the warning about a removed network fails if it is not saved, and its repetition saves it", async () => {
  const endpoints = [1, 2].map((index) => endpointRecord(index, RED, NODE_1, `10.65.10.${index + 1}/24`))
  const losses = endpoints.map((endpoint) => ({ endpoint, network: red, noticed: 0 }))
  writeFileSync(stateFiles.pathOf(STATE_FILES.lostAttachments), JSON.stringify({ clusterId: node.clusterId, losses }))
  const attachments = new LostAttachments({ ...node, stateFiles } as LostAttachmentsOptions)
  const dismiss = (name: string) => attachments.dismiss({ name, tenant: red.tenant }, red.name)
  loseDisk()
  expect(() => dismiss(endpoints[0]!.workload)).toThrow(`cannot use ${stateFiles.dataDir}`)
  expect(dismiss("other")).toBe(false)
  const text = await savedAfter(() => dismiss(endpoints[0]!.workload), STATE_FILES.lostAttachments)
  expect(JSON.parse(text).losses).toMatchObject([{ endpoint: { id: endpoints[1]!.id } }])
})
