/** Skein's routes for `skein ui`. */
import { json } from '../http/reply.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'
import type { Role } from './credentials.ts'

/** The response to `GET /skein/ui/caller`. `User` is empty if the daemon cannot identify users. */
export interface CallerJson {
  readonly User: string
  readonly Role: Role
}

export function dashboardRoutes(): readonly Route[] {
  return [
    route('GET', '/skein/ui/caller', 'read', ({ caller }) => {
      const role = caller?.access === 'read' ? 'read-only' : 'full'
      return json({ User: caller?.user ?? '', Role: role } satisfies CallerJson)
    }),
  ]
}
