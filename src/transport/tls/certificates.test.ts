import { beforeAll, describe, expect, test } from "bun:test"
import { X509Certificate } from "node:crypto"
import type { OvlError } from "../../base/errors.ts"
import {
  type Authority,
  createAuthority,
  createKeyAndRequest,
  fingerprint,
  identityOf,
  signRequest,
} from "./certificates.ts"

const NODE = { nodeId: "a".repeat(64), name: "swarm-02" }
let authority: Authority

beforeAll(async () => {
  authority = await createAuthority()
})

describe("certificates", () => {
  test("an authority is self-signed, and its name is random", async () => {
    const cert = new X509Certificate(authority.certPem)
    expect(cert.ca).toBe(true)
    expect(cert.verify(cert.publicKey)).toBe(true)
    expect(cert.publicKey.asymmetricKeyDetails?.namedCurve).toBe("prime256v1")
    expect(new X509Certificate((await createAuthority()).certPem).subject).not.toBe(cert.subject)
  })

  test("a signed certificate contains the identity given by the server", async () => {
    const { csrPem, keyPem } = await createKeyAndRequest({ nodeId: "other", name: "other" })
    const pem = await signRequest(authority, csrPem, { ...NODE, role: "client", days: 90 })
    const cert = new X509Certificate(pem)
    const issuer = new X509Certificate(authority.certPem)
    expect(cert.checkIssued(issuer) && cert.verify(issuer.publicKey)).toBe(true)
    expect(cert.subject).toBe("CN=swarm-02")
    expect(cert.subjectAltName).toBe(`URI:ovl://node/${NODE.nodeId}?role=client`)
    expect(cert.ca).toBe(false)
    expect(keyPem).toContain("BEGIN PRIVATE KEY")
    const days = (cert.validToDate.getTime() - Date.now()) / 86_400_000
    expect(Math.round(days)).toBe(90)
    expect(cert.validFromDate.getTime()).toBeLessThan(Date.now() - 60_000)
  })

  test("the fingerprint does not depend on the PEM layout", () => {
    const expected = new X509Certificate(authority.certPem).fingerprint256.replaceAll(":", "").toLowerCase()
    expect(fingerprint(authority.certPem)).toBe(expected)
    expect(fingerprint(`text before\n${authority.certPem.replaceAll("\n", "\r\n")}`)).toBe(expected)
  })

  test("a modified or malformed request is refused", async () => {
    const { csrPem } = await createKeyAndRequest(NODE)
    const other = await createKeyAndRequest({ nodeId: "b", name: "swarm-99" })
    const refused = async (csr: string) =>
      signRequest(authority, csr, { ...NODE, role: "client", days: 1 }).catch((thrown) => (thrown as OvlError).code)
    expect(await refused("")).toBe("request_invalid")
    expect(await refused(authority.certPem)).toBe("request_invalid")
    expect(await refused(csrPem.replace(/\n.{64}\n/, `\n${"A".repeat(64)}\n`))).toBe("request_invalid")
    expect(await refused("x".repeat(100_000))).toBe("request_invalid")
    expect(await refused(withSignatureOf(csrPem, other.csrPem))).toBe("request_invalid")
    expect(await refused(await rsaRequest())).toBe("request_invalid")
  })
})

describe("requests and authorities from elsewhere", () => {
  const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" }
  const newKeys = async () => (await crypto.subtle.generateKey(ALGORITHM, true, ["sign", "verify"])) as CryptoKeyPair

  test("a request is signed with the extensions of a node", async () => {
    const x509 = await loadX509()
    const keys = await newKeys()
    const name = [{ CN: ["swarm-02"] }]
    const theirs = await x509.Pkcs10CertificateRequestGenerator.create({ name, keys, signingAlgorithm: ALGORITHM })
    const signed = await signRequest(authority, theirs.toString("pem"), { ...NODE, role: "server", days: 90 })
    const certificate = new x509.X509Certificate(signed)
    expect(await certificate.verify({ publicKey: new x509.X509Certificate(authority.certPem).publicKey })).toBe(true)
    expect(certificate.extensions.map(({ type, critical }) => `${type}${critical ? " critical" : ""}`)).toEqual([
      "2.5.29.19 critical",
      "2.5.29.15 critical",
      "2.5.29.37",
      "2.5.29.17",
      "2.5.29.35",
      "2.5.29.14",
    ])
  })

  // Releases 0.2.0 to 0.6.0 wrote the name as a UTF8String, and the library writes a PrintableString.
  test("a new certificate repeats the bytes of its authority's name", async () => {
    const x509 = await loadX509()
    const keys = await newKeys()
    const certificate = await x509.X509CertificateGenerator.createSelfSigned({
      serialNumber: "01",
      name: new x509.Name([{ CN: [{ utf8String: "ovl authority old" }] }]),
      signingAlgorithm: ALGORITHM,
      keys,
      extensions: [
        new x509.BasicConstraintsExtension(true, 0, true),
        new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign, true),
        await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
      ],
    })
    const key = Buffer.from(await crypto.subtle.exportKey("pkcs8", keys.privateKey)).toString("base64")
    const old = {
      certPem: certificate.toString("pem"),
      keyPem: `-----BEGIN PRIVATE KEY-----\n${key}\n-----END PRIVATE KEY-----\n`,
    }
    const { csrPem } = await createKeyAndRequest(NODE)
    const signed = new X509Certificate(await signRequest(old, csrPem, { ...NODE, role: "client", days: 90 }))
    const issuer = new X509Certificate(old.certPem)
    // `checkIssued` compares the names and the key identifiers.
    expect([signed.checkIssued(issuer), signed.verify(issuer.publicKey)]).toEqual([true, true])
    expect(signed.raw.includes(Buffer.from(certificate.subjectName.toArrayBuffer()))).toBe(true)
  })
})

describe("identity", () => {
  const shown = (subjectaltname: string, name: string | string[] = "swarm-02") => ({
    subject: { CN: name },
    subjectaltname,
  })

  test("is parsed from the certificate of the TLS socket", () => {
    const nodeId = "a".repeat(64)
    expect(identityOf(shown(`URI:ovl://node/${nodeId}?role=server`))).toEqual({
      nodeId,
      name: "swarm-02",
      role: "server",
    })
  })

  test("other certificates have no identity", () => {
    const none = [
      {},
      shown(""),
      shown("DNS:swarm-02"),
      shown("URI:ovl://node/52?role=admin"),
      shown("URI:ovl://node/?role=server"),
      shown("URI:ovl://node/52?role=server, DNS:x"),
      shown("DNS:x, URI:ovl://node/52?role=server"),
      shown(`URI:ovl://node/${"a".repeat(65)}?role=server`),
      shown("URI:ovl://node/52?role=server", ["a", "b"]),
      shown("URI:ovl://node/52?role=server", "a b"),
    ]
    expect(none.map(identityOf)).toEqual(none.map(() => null))
  })
})

/**
 * Forges a signing request that is well formed but wrongly signed: `csrPem` with the last signature bytes of
 * `otherPem`.
 */
function withSignatureOf(csrPem: string, otherPem: string): string {
  const der = (pem: string) => Buffer.from(pem.replace(/-----.*-----/g, ""), "base64")
  const one = der(csrPem)
  const other = der(otherPem)
  // The last 16 bytes lie inside the ECDSA signature's second integer, whatever the exact lengths are.
  const forged = Buffer.concat([one.subarray(0, -16), other.subarray(-16)])
  return `-----BEGIN CERTIFICATE REQUEST-----\n${forged.toString("base64")}\n-----END CERTIFICATE REQUEST-----\n`
}

/** The library uses decorators, which need reflect-metadata to be loaded first. */
async function loadX509() {
  await import("reflect-metadata")
  return await import("@peculiar/x509")
}

async function rsaRequest(): Promise<string> {
  const x509 = await loadX509()
  const algorithm = {
    name: "RSASSA-PKCS1-v1_5",
    hash: "SHA-256",
    modulusLength: 2048,
    publicExponent: new Uint8Array([1, 0, 1]),
  }
  const keys = (await crypto.subtle.generateKey(algorithm, true, ["sign", "verify"])) as CryptoKeyPair
  const request = await x509.Pkcs10CertificateRequestGenerator.create({
    name: "CN=rsa",
    keys,
    signingAlgorithm: algorithm,
  })
  return request.toString("pem")
}
