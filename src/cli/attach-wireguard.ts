/** Implements `attach --wireguard`. The client's private key is made here, so that it never reaches the daemon. */
import { asOvlError, nullIfNotFound, OvlError } from "../base/errors.ts"
import { CLIENT_NAME_SERVERS_MAX } from "../base/limits.ts"
import { canonicalIp } from "../model/addresses/ip.ts"
import type { AttachSpec, EndpointView } from "../model/endpoints/endpoint.ts"
import { keySchema } from "../model/tunnel/schemas.ts"
import { clientFile, clientNotices, deviceNotices } from "../model/wireguard/client-file.ts"
import { newKeyPair } from "../transport/wireguard-keys.ts"
import { clientChanges } from "./client-changes.ts"
import type { BaseContext } from "./context.ts"
import { parsePublicAddress } from "./daemon/options.ts"
import { withProgress } from "./render/progress.ts"
import { qrCode } from "./render/wireguard.ts"
import { usageError } from "./usage-error.ts"

interface ClientOptions {
  "public-key": string | undefined
  "public-address": string | undefined
  "new-key": boolean
  ttl: number | undefined
  dns: readonly string[]
  mtu: number | undefined
}

export async function attachWireguard(
  context: BaseContext & { options: ClientOptions },
  spec: AttachSpec,
): Promise<void> {
  const { "public-key": givenKey, "public-address": address, "new-key": replacesKey, ttl, dns, mtu } = context.options
  // The error message does not repeat the value, which may be a private key.
  if (givenKey !== undefined && !keySchema.safeParse(givenKey).success)
    throw usageError("option_value_invalid", "attach: --public-key is not a WireGuard key", "`wg pubkey` prints one")
  const keys = givenKey === undefined ? newKeyPair() : { publicKey: givenKey, privateKey: null }
  const wireguard = {
    publicKey: keys.publicKey,
    isGenerated: givenKey === undefined,
    replacesKey: replacesKey || undefined,
    ttlMs: ttl,
    nameServers: nameServersOf(dns),
    mtu,
    ...(address !== undefined && parsePublicAddress("--public-address", address)),
  }
  const client = await context.client()
  const existing = await client.get("endpoints", spec.name!).catch(nullIfNotFound)
  const attached = client
    .attach({ ...spec, wireguard })
    .catch((error) => Promise.reject(withHintOfNode(error, existing)))
  const endpoint = await withProgress(context, attached, `attaching to ${spec.network}`)
  const privateKey = endpoint.owner?.id === keys.publicKey ? keys.privateKey : null
  const file = clientFile(endpoint, privateKey)
  context.makePrivate("stdout")
  context.writeResult({ ...endpoint, file }, () => file)
  if (privateKey !== null) showQrCode(context, file)
  else if (givenKey === undefined)
    context.warn(
      `${endpoint.name} exists, and ovl does not have its private key: copy that line from its first file, or use --new-key`,
      { evenIfQuiet: true },
    )
  const { notices, warnings } = clientChanges(
    existing?.id === endpoint.id ? existing : null,
    endpoint,
    replacesKey,
    spec.labels,
  )
  for (const notice of notices) context.notice(notice)
  for (const warning of warnings) context.warn(warning, { evenIfQuiet: true })
  for (const notice of clientNotices(endpoint, address === undefined)) context.notice(notice)
  for (const notice of deviceNotices(endpoint)) context.notice(notice)
  context.warnOf(endpoint.problems)
}

/** Returns undefined without `--dns`, so that an existing client keeps its name servers. */
function nameServersOf(addresses: readonly string[]): string[] | undefined {
  const unique = [...new Set(addresses.map((each) => canonicalIp(each) ?? each))]
  if (unique.length > CLIENT_NAME_SERVERS_MAX)
    throw usageError(
      "option_value_invalid",
      `attach: --dns: more than ${CLIENT_NAME_SERVERS_MAX} addresses`,
      "name fewer",
    )
  return unique.length > 0 ? unique : undefined
}

/** Replaces the hint to choose another name, which would leave a lost client's key valid. */
function withHintOfNode(error: unknown, existing: EndpointView | null): unknown {
  const { code, message } = asOvlError(error)
  if (code !== "name_taken" || !existing?.wireguard || existing.nodeFailed) return error
  const { name, node, network } = existing
  const hint = `to change that client, run the command on ${node} with --network ${network}; \`ovl detach ${name}\` removes it from any node`
  return new OvlError(code, message, { hint })
}

/** Shows the client's file as a QR code, but only on a terminal that displays the private key anyway. */
function showQrCode(context: BaseContext, file: string): void {
  const { io, settings, errorStyle } = context
  if (!io.stdoutIsTerminal || !io.stderrIsTerminal || settings.json || settings.quiet) return
  const code = qrCode(file, io.stdoutColumns, errorStyle.bold("x") !== "x")
  if (code === null) context.warn("no QR code: it does not fit this terminal; `qrencode` makes a picture of the file")
  else io.stderr(`\n${code}`)
}
