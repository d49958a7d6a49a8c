/** @jsxImportSource hono/jsx/dom */
/** Creates and revokes tokens. */
import { useEffect, useState } from "hono/jsx/dom"
import type { TokenCreated, TokenView } from "../../model/node.ts"
import { request } from "./api.ts"
import { ConfirmButton } from "./confirm.tsx"
import { Rows, useAction } from "./form.tsx"
import { Command, ErrorNote } from "./parts.tsx"

export function Tokens() {
  const [tokens, setTokens] = useState<TokenView[]>([])
  const [created, setCreated] = useState<TokenCreated | null>(null)
  const [servers, setServers] = useState<string[]>([])
  const [line, setLine] = useState("ovl token create")
  const action = useAction()
  const load = async () => setTokens(await request<TokenView[]>("GET", "/api/v1/tokens"))
  useEffect(() => void action.run(load), [])
  const create = () => {
    setLine("ovl token create")
    void action.run(async () => {
      setServers(await request<string[]>("GET", "/v1/status/peers"))
      setCreated(await request<TokenCreated>("POST", "/api/v1/tokens", {}))
      await load()
    })
  }
  const remove = (id: string) => {
    setLine(`ovl token rm ${id}`)
    void action.run(async () => {
      await request("DELETE", `/api/v1/tokens/${id}`)
      await load()
    })
  }
  return (
    <section class="panel" aria-label="Tokens">
      <h2>Tokens to join</h2>
      <button type="button" class="primary once" onClick={create} disabled={action.busy}>
        Create a token
      </button>
      <Command line={line} />
      <ErrorNote failure={action.failure} />
      {created && (
        <div class="note ok">
          <strong>Run this on the new host. The token is not shown again.</strong>
          <Command line={`ovl join ${servers.join(",")} --token ${created.token}`} host={null} />
        </div>
      )}
      <Rows
        noun="tokens"
        items={tokens}
        idOf={({ id }) => id}
        nameOf={({ id }) => id}
        row={(token) => (
          <>
            <b>{token.id}</b>
            <span>{token.role}</span>
            <small>until {new Date(token.expires).toLocaleString()}</small>
            <ConfirmButton
              verb="Remove"
              name={`token ${token.id}`}
              disabled={action.busy}
              onConfirm={() => remove(token.id)}
            />
          </>
        )}
      />
    </section>
  )
}
