/** Errors as the CNI specification defines them, printed to stdout as JSON. */
import { asOvlError } from "../../base/errors.ts"

/** Codes below 100 are those of the specification. */
export const CNI_ERRORS = {
  incompatibleVersion: 1,
  unsupportedField: 2,
  unknownContainer: 3,
  invalidEnvironment: 4,
  io: 5,
  undecodable: 6,
  invalidConfiguration: 7,
  invalidNamespace: 8,
  tryAgainLater: 11,
  /** Answer of STATUS: ADD would fail. */
  notAvailable: 50,
  other: 100,
} as const

export class CniError extends Error {
  readonly code: number
  readonly details: string

  constructor(code: number, message: string, details = "") {
    super(message)
    this.code = code
    this.details = details
  }
}

const BY_CODE: Record<string, number> = {
  plugin_input_invalid: CNI_ERRORS.undecodable,
  cni_config_invalid: CNI_ERRORS.invalidConfiguration,
  container_option_unsupported: CNI_ERRORS.unsupportedField,
  network_not_found: CNI_ERRORS.invalidConfiguration,
  netns_invalid: CNI_ERRORS.invalidNamespace,
  netns_is_host: CNI_ERRORS.invalidNamespace,
  netns_is_hidden: CNI_ERRORS.invalidNamespace,
  netns_not_found: CNI_ERRORS.unknownContainer,
}

/** ovl's hint is in `details`, which runtimes print behind the message. */
export function cniErrorOf(thrown: unknown, command: string): CniError {
  if (thrown instanceof CniError) return thrown
  const { code, kind, message, hint } = asOvlError(thrown)
  const byKind = kind === "unavailable" ? CNI_ERRORS.tryAgainLater : CNI_ERRORS.other
  const number = command === "STATUS" ? CNI_ERRORS.notAvailable : (BY_CODE[code] ?? byKind)
  return new CniError(number, `ovl: ${message}`, hint)
}
