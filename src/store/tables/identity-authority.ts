/**
 * The table of the SPIFFE authority, which holds at most one object. Each root's private keys are
 * sealed like a secret that no task references, so only managers can read them.
 */
import { requiredFormat } from '../features.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import {
  byteArray,
  fields,
  identifier,
  listOf,
  maybe,
  natural,
  oneOf,
  text,
} from '../transactions/shape.ts'
import type { SealedContent } from './secrets.ts'

export interface IdentitySettings {
  readonly trustDomain: string
  /** The lifetime of new certificates. */
  readonly lifetimeMs: number
}

/** A planned rotation waits for every node. An urgent one waits only a few seconds. */
export type Urgency = 'planned' | 'urgent'

/** A root certificate and a key for tokens. The sealed content holds both private keys. */
export interface AuthorityRoot extends SealedContent {
  /** Also the key ID in the header of tokens. */
  readonly id: string
  /** DER-encoded. */
  readonly certificate: Uint8Array
  /** The coordinates of the P-256 public key for tokens, as in a JWK. */
  readonly tokenKey: { readonly x: string; readonly y: string }
  readonly retiring?: Urgency
}

export interface IdentityAuthority extends StoredObject {
  readonly spec: IdentitySettings
  /** The trusted roots, oldest first. Empty until the leader has generated them. */
  readonly roots: readonly AuthorityRoot[]
  /** The ID of the root that signs, or '' if there are no roots. */
  readonly signerId: string
}

export const identityAuthority: TableDefinition<IdentityAuthority, never> = {
  since: requiredFormat('identities'),
  indexes: {},
  shape: fields({
    id: identifier,
    spec: fields({ trustDomain: text, lifetimeMs: natural }),
    signerId: text,
    roots: listOf(
      fields({
        id: identifier,
        certificate: byteArray,
        tokenKey: fields({ x: text, y: text }),
        keyId: identifier,
        box: byteArray,
        retiring: maybe(oneOf(['planned', 'urgent'])),
      }),
    ),
  }),
}
