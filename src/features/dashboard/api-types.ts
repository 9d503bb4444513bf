import * as z from 'zod'
import { ROLES, type Role } from './credentials.ts'

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** Return the caller's user name and dashboard role. */
    'GET /skein/ui/caller': { access: 'read'; response: CallerJson }
    /** List this node's dashboard tokens. */
    'GET /skein/ui/tokens': { access: 'change'; response: readonly TokenJson[] }
    /** Create a token for signing in to this node's dashboard. */
    'POST /skein/ui/tokens': {
      access: 'change'
      request: z.input<typeof createBody>
      response: NewTokenJson
    }
    /** Revoke a dashboard token. */
    'DELETE /skein/ui/tokens/{name}': { access: 'change' }
  }
}

export const createBody = z.object({
  Name: z.string().default(''),
  /** The default is `read-only`. */
  Role: z.enum(ROLES).default('read-only'),
})

/** `User` is empty if the daemon cannot identify users. */
interface CallerJson {
  readonly User: string
  readonly Role: Role
}

export interface TokenJson {
  readonly Name: string
  readonly Role: Role
  readonly CreatedAt: string
  readonly CreatedBy: string
}

export interface NewTokenJson extends TokenJson {
  readonly Token: string
  /** Links that sign in with the token, the one that is most likely to work first. */
  readonly Links: readonly string[]
  /** Empty if the certificate cannot be read. */
  readonly Fingerprint: string
  /** Why the port is not open, or an empty string. */
  readonly Warning: string
}
