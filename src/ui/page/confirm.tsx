/** @jsxImportSource hono/jsx/dom */
/** One gesture makes at most one change, and never both asks and confirms. */
import { useRef, useState } from "hono/jsx/dom"
import { classes } from "./parts.tsx"

/** The usual limit of a double click. Two taps or two presses of a key carry no click count, so time decides too. */
const CONFIRM_DELAY_MS = 500

/** Drops the further clicks of a double click and the repeats of a held Enter, for forms and for buttons of class `once`. */
export function ignoreRepeatedGestures(): void {
  const drop = (event: Event, selector: string) => {
    if (!(event.target instanceof Element && event.target.closest(selector))) return
    event.preventDefault()
    event.stopPropagation()
  }
  const buttons = ".once, form button"
  document.addEventListener("click", (event) => event.detail > 1 && drop(event, buttons), true)
  document.addEventListener(
    "keydown",
    (event) => event.repeat && event.key === "Enter" && drop(event, `${buttons}, input`),
    true,
  )
}

interface ConfirmButtonProps {
  /** `Remove`. */
  verb: string
  /** The object's name, for screen readers. */
  name: string
  disabled: boolean
  onConfirm(): void
}

/** Asks for a second press before it acts. It asks again if it has moved since: the press was aimed at something else. */
export function ConfirmButton({ verb, name, disabled, onConfirm }: ConfirmButtonProps) {
  const [step, setStep] = useState<"idle" | "asked" | "ready">("idle")
  const asked = useRef({ top: 0, timer: 0 }).current!
  const cancel = () => {
    clearTimeout(asked.timer)
    setStep("idle")
  }
  const press = (event: Event) => {
    if (step === "asked") return
    const button = event.currentTarget as HTMLElement
    const top = Math.round(button.getBoundingClientRect().top + scrollY)
    if (step === "ready" && Math.abs(top - asked.top) <= 1) {
      cancel()
      return onConfirm()
    }
    // Losing the focus cancels, and not every browser gives it to a clicked button.
    button.focus()
    asked.top = top
    asked.timer = window.setTimeout(() => setStep("ready"), CONFIRM_DELAY_MS)
    setStep("asked")
  }
  return (
    <button
      type="button"
      class={classes("confirm once", step !== "idle" && "asked")}
      disabled={disabled}
      // `disabled` would take the focus away.
      aria-disabled={step === "asked" ? "true" : undefined}
      onClick={press}
      onBlur={cancel}
      aria-label={step === "idle" ? `${verb} ${name}` : `Confirm: ${verb.toLowerCase()} ${name}`}
    >
      {step === "idle" ? verb : "Confirm"}
    </button>
  )
}
