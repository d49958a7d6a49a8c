/** What a test can do with the disk of a node, and so with the key of the authority. */
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { type Identity, loadIdentity } from "../../src/agent/host/identity.ts"
import { type Authority, createKeyAndRequest, fingerprint, signRequest } from "../../src/transport/tls/certificates.ts"
import type { TestNode } from "./cluster.ts"

export const identityOf = (node: TestNode): Identity => loadIdentity(node.dataDir)!
export const authorityOf = (node: TestNode): string => fingerprint(identityOf(node).caPem)

/** From the files of a server that has never rotated. */
export function authorityOnDisk({ dataDir }: TestNode): Authority {
  const text = ["data.mdb", "wal"].map((name) => readFileSync(join(dataDir, "store", name), "latin1")).join()
  return JSON.parse(/\{"certPem":"[^"]+","keyPem":"[^"]+"\}/.exec(text)![0]) as Authority
}

/** Writes a `node.json` of the node with another key. It also trusts the authorities that `server` does. */
export async function forgeIdentity(node: TestNode, authority: Authority, server: TestNode): Promise<string> {
  const identity = identityOf(node)
  const { keyPem, csrPem } = await createKeyAndRequest(identity)
  const certPem = await signRequest(authority, csrPem, { ...identity, days: 1 })
  const { caPem, rotation } = identityOf(server)
  const file = join(node.dataDir, "..", "forged.json")
  writeFileSync(file, JSON.stringify({ ...identity, keyPem, certPem, caPem, rotation }))
  return file
}

/** The command of `peer-program.ts`. */
export function peerCommand(server: TestNode, file: string, action: "read" | "renew" | "confirm" | "stay"): string[] {
  return [process.execPath, join(import.meta.dir, "peer-program.ts"), `${server.address}:8300`, file, action]
}

/** The daemon cannot save `node.json`, and so holds up a rotation, until the returned function is called. */
export function makeReadOnly({ machine, dataDir }: TestNode): () => void {
  machine.sh(`mount --bind ${dataDir} ${dataDir} && mount -o remount,bind,ro ${dataDir}`)
  return () => void machine.run(["umount", dataDir])
}

/** The words with which a node joins again. */
export function rejoinWords(node: TestNode, server: TestNode, token: string): string[] {
  return ["join", server.address, "--token", token, "--advertise", node.address]
}
