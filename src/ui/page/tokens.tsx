/** @jsxImportSource hono/jsx/dom */
/** The tokens on the screen Manage. A token that is created while a tenant is chosen reaches only that tenant. */
import { useEffect, useState } from "hono/jsx/dom"
import { DEFAULT_TENANT } from "../../model/name-rule.ts"
import type { TokenCreated, TokenSpec, TokenView } from "../../model/node.ts"
import { request } from "./api.ts"
import { useAction } from "./form.tsx"
import { RemovableRows } from "./manage.tsx"
import { Command, ErrorNote } from "./parts.tsx"

interface Choice {
  spec: TokenSpec
  /** The command that does the same. */
  line: string
}

function choicesFor(tenant: string): Choice[] {
  if (tenant === DEFAULT_TENANT) return [{ spec: {}, line: "ovl token create" }]
  return [
    { spec: { tenants: [tenant] }, line: `ovl token create --limited --tenant ${tenant}` },
    { spec: { access: "write", tenant }, line: `ovl token create --access write --tenant ${tenant}` },
    { spec: { access: "read", tenant }, line: `ovl token create --access read --tenant ${tenant}` },
  ]
}

/** What the holder of such a token can do. */
function purposeOf({ role = "client", access, tenant, tenants }: TokenSpec): string {
  if (access) return `${access === "write" ? "reads and changes" : "reads"} ${tenant ?? "all tenants"} through the API`
  if (tenants) return `joins a node that is limited to ${tenants.join(", ")}`
  return `joins a ${role} that administers all tenants`
}

/** Creates and revokes tokens. The list has those of all tenants. */
export function Tokens({ tenant }: { tenant: string }) {
  const choices = choicesFor(tenant)
  const [chosen, setChosen] = useState(0)
  const { spec, line } = choices[chosen]!
  const [tokens, setTokens] = useState<TokenView[]>([])
  const [created, setCreated] = useState<Created | null>(null)
  const [last, setLast] = useState<string | null>(null)
  const action = useAction()
  const load = async () => setTokens(await request<TokenView[]>("GET", "/api/v1/tokens"))
  useEffect(() => void action.run(load), [])
  const choose = (event: Event) => {
    setLast(null)
    setChosen((event.target as HTMLSelectElement).selectedIndex)
  }
  const create = () => {
    setLast(null)
    void action.run(async () => {
      const servers = await request<string[]>("GET", "/v1/status/peers")
      const { token } = await request<TokenCreated>("POST", "/api/v1/tokens", spec)
      setCreated({ spec, token, servers })
      await load()
    })
  }
  const remove = ({ id }: { id: string }) => {
    setLast(`ovl token rm ${id}`)
    void action.run(async () => {
      await request("DELETE", `/api/v1/tokens/${id}`)
      await load()
    })
  }
  return (
    <section class="panel" aria-label="Tokens">
      <h2>Tokens</h2>
      <div class="fields">
        <div class="field">
          <label for="field-token-purpose">The new token</label>
          <select id="field-token-purpose" onChange={choose}>
            {choices.map((each, at) => (
              <option key={each.line} selected={at === chosen}>
                {purposeOf(each.spec)}
              </option>
            ))}
          </select>
        </div>
        <button type="button" class="primary once" onClick={create} disabled={action.busy}>
          Create a token
        </button>
      </div>
      <Command line={last ?? line} />
      <ErrorNote failure={action.failure} />
      {created && <CreatedNote {...created} />}
      <RemovableRows<{ id: string; name: string; view: TokenView }>
        noun="tokens"
        items={tokens.map((view) => ({ id: view.id, name: view.id, view }))}
        cells={({ view }) => [purposeOf(view), `until ${new Date(view.expires).toLocaleString()}`]}
        label="token "
        action={action}
        remove={remove}
      />
    </section>
  )
}

interface Created {
  spec: TokenSpec
  token: string
  servers: string[]
}

function CreatedNote({ spec, token, servers }: Created) {
  const line = spec.access ? `export OVL_API_TOKEN=${token}` : `ovl join ${servers.join(",")} --token ${token}`
  return (
    <div class="note ok">
      <strong>
        It {purposeOf(spec)}. Run this on {spec.access ? "the user's machine" : "the new host"}. The token is not shown
        again.
      </strong>
      <Command line={line} host={null} />
    </div>
  )
}
