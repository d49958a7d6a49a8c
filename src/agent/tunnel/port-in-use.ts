/** The error for a UDP port of the tunnel that another program has. */
import { OvlError } from "../../base/errors.ts"
import { isErrno } from "../../linux/errno.ts"

/** Runs a step that binds the port for the device `name`. Errors: tunnel_failed in place of EADDRINUSE. */
export async function explainPortInUse<T>(
  { name, port }: { name: string; port: number },
  step: () => T | Promise<T>,
): Promise<T> {
  try {
    return await step()
  } catch (cause) {
    if (!isErrno(cause, "EADDRINUSE")) throw cause
    throw new OvlError("tunnel_failed", `${name}: UDP port ${port} is in use`, {
      hint: `stop the program that has it: ss -ulpn 'sport = ${port}'`,
      cause,
    })
  }
}
