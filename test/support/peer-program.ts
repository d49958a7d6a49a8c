/**
 * Connects to a server as the node of a `node.json`, and prints what happens: `bun peer-program.ts ADDRESS FILE ACTION`.
 * `read` lists the servers, `renew` asks for a new certificate, `confirm` confirms the present step of a rotation, `stay` waits for the end.
 */
import { readFileSync } from "node:fs"
import { clusterIdentity, credentialsOf, type Identity } from "../../src/agent/host/identity.ts"
import { asOvlError } from "../../src/base/errors.ts"
import { callServer } from "../../src/cluster/rpc/remote-cluster.ts"
import { createKeyAndRequest, keyHash } from "../../src/transport/tls/certificates.ts"
import { connectTls } from "../../src/transport/tls/connect-tls.ts"

const [address, file, action] = process.argv.slice(2) as [string, string, string]
const identity = JSON.parse(readFileSync(file, "utf8")) as Identity
const { nodeId } = identity

async function act(): Promise<string> {
  const connection = await connectTls({
    address,
    credentials: credentialsOf(identity),
    expect: clusterIdentity(identity),
  })
  try {
    if (action === "stay") {
      console.log("connected")
      return await new Promise((resolve) => connection.onClose(() => resolve("closed")))
    }
    if (action === "read") return await callServer(connection, "raft", null).then(() => "read")
    if (action === "renew") {
      await callServer(connection, "renewCertificate", { nodeId, csrPem: (await createKeyAndRequest(identity)).csrPem })
      return "certified"
    }
    const report = (round: string | null) =>
      callServer(connection, "reportKey", { nodeId, key: keyHash(identity.certPem), round })
    const { rotation } = await report(null)
    await report(rotation!.round)
    return rotation!.step
  } finally {
    connection.close()
  }
}

console.log(await act().catch((error) => asOvlError(error).code))
