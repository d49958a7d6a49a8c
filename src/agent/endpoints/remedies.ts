/** The loop that repeats a refused request for endpoints. */
import { asOvlError, type OvlError } from "../../base/errors.ts"

export interface Remedy {
  isFor(refusal: OvlError): boolean
  /** Prepares the next try. If it throws, the request fails with that error. */
  apply?(refusal: OvlError): void | Promise<void>
  /** How often the remedy can still be applied. The loop counts it down. */
  uses: number
}

/** Applies the first remedy that fits each refusal, and sends again. Rejects with the refusal that no remedy fits. */
export async function sendWithRemedies<T>(send: () => Promise<T>, remedies: Remedy[]): Promise<T> {
  for (;;) {
    try {
      return await send()
    } catch (error) {
      const refusal = asOvlError(error)
      const remedy = remedies.find(({ isFor, uses }) => uses > 0 && isFor(refusal))
      if (!remedy) throw error
      remedy.uses--
      await remedy.apply?.(refusal)
    }
  }
}
