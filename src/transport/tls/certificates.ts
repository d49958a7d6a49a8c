/**
 * The cluster's certificate authority: creates its key and signs node certificates that contain the node's identity.
 * EC P-256 and SHA-256 throughout.
 */
import { createPrivateKey, createPublicKey, KeyObject, randomBytes, X509Certificate } from "node:crypto"
import type { PublicKey } from "@peculiar/x509"
import { assert } from "../../base/assert.ts"
import { OvlError } from "../../base/errors.ts"
import { UNAUTHENTICATED_FRAME_MAX_BYTES } from "../../base/limits.ts"
import type { Role } from "../../model/nodes/node.ts"
import { NAME_PATTERN } from "../../model/names.ts"
import type { PeerIdentity } from "../peer.ts"

/** Validity of the cluster's authority. `ovl authority rotate` makes a new one. */
const AUTHORITY_DAYS = 7_300
/**
 * Every certificate is valid from 1970 on, so that neither a reader's clock that is behind nor a signer's that is ahead
 * makes it useless. A node's record decides about its access, not the age of its certificate.
 */
const VALID_FROM = new Date(0)
/**
 * A signer's clock before this time is wrong, as on a host without a clock battery. The expiry is then counted from
 * this time, so that the wrong clock does not shorten the validity.
 */
const EARLIEST_SIGNING_MS = Date.UTC(2025, 0)

const DAY_MS = 86_400_000

const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" }

/** The authority's certificate and private key, as PEM. The key must not leave the servers. */
export interface Authority {
  certPem: string
  keyPem: string
}

export interface CertificateSubject {
  nodeId: string
  name: string
  role: Role
  /** The number of days from now until the certificate expires. */
  days: number
}

/** Creates an authority, valid for AUTHORITY_DAYS. Its name is random, so that each cluster's is different. */
export async function createAuthority(): Promise<Authority> {
  const x509 = await loadX509()
  const keys = await newKeys()
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    name: distinguishedName(`ovl authority ${randomBytes(6).toString("hex")}`),
    keys,
    ...validFor(AUTHORITY_DAYS),
    signingAlgorithm: ALGORITHM,
    extensions: [
      // The path length is 0, so that no node can act as an authority below this authority.
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  })
  return { certPem: `${certificate.toString("pem")}\n`, keyPem: exportKey(keys.privateKey) }
}

/** Creates a node's private key, which stays on the node, and the signing request for the authority. */
export async function createKeyAndRequest(node: { nodeId: string; name: string }): Promise<{
  keyPem: string
  csrPem: string
}> {
  assert(NODE_ID_PATTERN.test(node.nodeId) && NAME_PATTERN.test(node.name), "a node's id and name are well formed")
  const keyPem = exportKey((await newKeys()).privateKey)
  return { keyPem, csrPem: await requestForKey({ name: node.name, keyPem }) }
}

/** Returns the signing request (RFC 2986) for a node's key. */
export async function requestForKey({ name, keyPem }: { name: string; keyPem: string }): Promise<string> {
  const x509 = await loadX509()
  const publicKey = createPublicKey(keyPem).toCryptoKey(ALGORITHM, true, ["verify"]) as CryptoKey
  const request = await x509.Pkcs10CertificateRequestGenerator.create({
    name: distinguishedName(name),
    keys: { publicKey, privateKey: importKey(keyPem) },
    signingAlgorithm: ALGORITHM,
  })
  return `${request.toString("pem")}\n`
}

/**
 * Signs a certificate for `subject` with the public key of the request; nothing else of the request is used. Throws
 * `request_invalid` (kind invalid) when the request is malformed, when its key is not EC P-256, or when it is not
 * signed with its own key, which proves that the sender holds the private key.
 */
export async function signRequest(authority: Authority, csrPem: string, subject: CertificateSubject): Promise<string> {
  assert(NODE_ID_PATTERN.test(subject.nodeId) && NAME_PATTERN.test(subject.name), "an identity is well formed")
  const x509 = await loadX509()
  const publicKey = await keyOfRequest(csrPem)
  const issuer = new x509.X509Certificate(authority.certPem)
  const { serverAuth, clientAuth } = x509.ExtendedKeyUsage
  const certificate = await x509.X509CertificateGenerator.create({
    issuer: issuer.subjectName,
    subject: distinguishedName(subject.name),
    publicKey,
    ...validFor(subject.days),
    signingKey: importKey(authority.keyPem),
    signingAlgorithm: ALGORITHM,
    extensions: [
      new x509.BasicConstraintsExtension(false, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
      // A client's certificate lacks `serverAuth`, so every TLS library refuses it when it is presented by a server.
      new x509.ExtendedKeyUsageExtension(subject.role === "server" ? [serverAuth, clientAuth] : [clientAuth]),
      new x509.SubjectAlternativeNameExtension([{ type: "url", value: identityUri(subject.nodeId, subject.role) }]),
      await x509.AuthorityKeyIdentifierExtension.create(issuer.publicKey),
      await x509.SubjectKeyIdentifierExtension.create(publicKey),
    ],
  })
  return `${certificate.toString("pem")}\n`
}

/** SHA-256 of a certificate (its DER form), as 64 hexadecimal digits. */
export function fingerprint(certPem: string): string {
  return Bun.SHA256.hash(new X509Certificate(certPem).raw, "hex")
}

/** SHA-256 of a certificate's SubjectPublicKeyInfo, as 64 hexadecimal digits. The certificate is in PEM or DER. */
export function keyHash(certificate: string | Uint8Array): string {
  return Bun.SHA256.hash(new X509Certificate(certificate).publicKey.export({ format: "der", type: "spki" }), "hex")
}

/** Whether the authority's own key has signed the certificate, which is in DER. */
export function isSignedBy(certificate: Uint8Array, caPem: string): boolean {
  return new X509Certificate(certificate).verify(new X509Certificate(caPem).publicKey)
}

/** Returns the public key of a request that is signed with that key. */
async function keyOfRequest(csrPem: string): Promise<PublicKey> {
  if (csrPem.length > UNAUTHENTICATED_FRAME_MAX_BYTES) throw requestInvalid("too long")
  const x509 = await loadX509()
  try {
    const request = new x509.Pkcs10CertificateRequest(csrPem)
    // The import fails for a key of another algorithm or curve.
    await request.publicKey.export(ALGORITHM, ["verify"])
    if (await request.verify()) return request.publicKey
  } catch (cause) {
    throw requestInvalid("malformed, or its key is not EC P-256", cause)
  }
  throw requestInvalid("not signed with its own key")
}

function requestInvalid(why: string, cause?: unknown): OvlError {
  return new OvlError("request_invalid", `certificate request: ${why}`, {
    kind: "invalid",
    hint: "check that both nodes run compatible versions of ovl",
    cause,
  })
}

/** Loads the library only when something is signed, so that most starts of a daemon do not pay for it. */
async function loadX509() {
  // The library's dependency injection needs this polyfill before it loads.
  await import("reflect-metadata")
  return await import("@peculiar/x509")
}

function newKeys(): Promise<CryptoKeyPair> {
  return crypto.subtle.generateKey(ALGORITHM, true, ["sign", "verify"])
}

function importKey(keyPem: string): CryptoKey {
  return createPrivateKey(keyPem).toCryptoKey(ALGORITHM, false, ["sign"]) as CryptoKey
}

function exportKey(privateKey: CryptoKey): string {
  return KeyObject.from(privateKey).export({ format: "pem", type: "pkcs8" }) as string
}

function distinguishedName(commonName: string) {
  return [{ CN: [commonName] }]
}

function validFor(days: number): { notBefore: Date; notAfter: Date } {
  return { notBefore: VALID_FROM, notAfter: new Date(Math.max(Date.now(), EARLIEST_SIGNING_MS) + days * DAY_MS) }
}

// The node identity in a certificate. The subject's common name is the node's name; node id and role are in the only
// subject alternative name, the URI `ovl://node/<id>?role=server|client`. Certificates contain neither host names nor
// addresses, because those of nodes change.

/** Node ids are 64 hexadecimal digits; tests use shorter words. Characters with a meaning in URIs are not allowed. */
const NODE_ID_PATTERN = /^[a-zA-Z0-9][a-zA-Z0-9-]{0,63}$/

/** The fields that this file uses from the result of `getPeerCertificate()` in node:tls. */
interface ShownCertificate {
  subject?: { CN?: string | string[] }
  subjectaltname?: string
}

function identityUri(nodeId: string, role: Role): string {
  return `ovl://node/${nodeId}?role=${role}`
}

/**
 * Returns the node identity in a certificate, or null if it has none. The caller must have verified the certificate.
 */
export function identityOf(certificate: ShownCertificate): PeerIdentity | null {
  const name = certificate.subject?.CN
  // The whole field must match: certificates of this authority have no second name beside the URI.
  const uri = /^URI:ovl:\/\/node\/([a-zA-Z0-9-]+)\?role=(server|client)$/.exec(certificate.subjectaltname ?? "")
  const [, nodeId, role] = uri ?? []
  if (typeof name !== "string" || !NAME_PATTERN.test(name)) return null
  if (nodeId === undefined || !NODE_ID_PATTERN.test(nodeId)) return null
  return { nodeId, name, role: role as Role }
}
