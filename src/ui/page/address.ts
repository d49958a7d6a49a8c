/**
 * The state of the page that can be shared: `#SCREEN?NAME=VALUE&...`. Every screen reads and writes its parameters here, so
 * a reload, a link, and the browser's back and forward show the same view.
 */
import { useLayoutEffect } from "hono/jsx/dom"
import { useState } from "./hooks.ts"

/** Empty and null values are left out of the address. */
export type Params = Record<string, string | null>

export interface Address {
  screen: string
  params: URLSearchParams
}

export function parseAddress(hash: string): Address {
  const [, screen = "", query = ""] = /^#?([^?]*)\??(.*)$/.exec(hash) ?? []
  return { screen, params: new URLSearchParams(query) }
}

export function formatAddress(screen: string, params: Params): string {
  const encode = (value: string) => encodeURIComponent(value.toWellFormed()).replaceAll("%3A", ":")
  const pairs = Object.entries(params).flatMap(([name, value]) => (value ? [`${name}=${encode(value)}`] : []))
  return pairs.length > 0 ? `#${screen}?${pairs.join("&")}` : `#${screen}`
}

/** Empty if the address lacks it. */
export function param(name: string): string {
  return parseAddress(location.hash).params.get(name) ?? ""
}

/** The `href` of a screen. Of the present parameters it keeps only the tenant. */
export function linkTo(screen: string, params: Params = {}): string {
  return formatAddress(screen, { tenant: param("tenant"), ...params })
}

/** The `href` of the present view with these parameters changed. */
export function linkWith(changed: Params): string {
  const { screen, params } = parseAddress(location.hash)
  return formatAddress(screen, { ...Object.fromEntries(params), ...changed })
}

/** `replace` adds no entry to the history: for text that is being typed. */
export function navigate(href: string, how: "push" | "replace" = "push"): void {
  if (href === location.hash) return
  if (how === "push") history.pushState(null, "", href)
  else history.replaceState(null, "", href)
  dispatchEvent(new Event("hashchange"))
}

/** Draws the component again whenever the address changes. */
export function useAddress(): Address {
  const [, redraw] = useState(location.hash)
  useLayoutEffect(() => {
    const onChange = () => redraw(location.hash)
    addEventListener("hashchange", onChange)
    return () => removeEventListener("hashchange", onChange)
  }, [])
  return parseAddress(location.hash)
}

/** Like `useState`, for a parameter of the address. */
export function useParam(name: string, how: "push" | "replace" = "push"): [string, (value: string | null) => void] {
  return [useAddress().params.get(name) ?? "", (value) => navigate(linkWith({ [name]: value }), how)]
}
