/** `GET /_ping`, which clients send first and which monitors poll. */
import { route, type Route } from '../../http/router.ts'
import type { Reply } from '../../http/reply.ts'
import type { ApiComponents } from '../components.ts'

export function pingRoutes(components: Pick<ApiComponents, 'swarm'>): readonly Route[] {
  return [route('GET', '/_ping', 'read', () => ping(components))]
}

/** The docker CLI uses the `Swarm` header only to hide subcommands in its help. */
function ping(components: Pick<ApiComponents, 'swarm'>): Reply {
  const status = components.swarm.status()
  const role = status.controlAvailable ? 'active/manager' : 'active/worker'
  return {
    type: 'text',
    status: 200,
    text: 'OK',
    headers: {
      Swarm: status.state === 'active' ? role : status.state,
      'Cache-Control': 'no-cache, no-store, must-revalidate',
      Pragma: 'no-cache',
    },
  }
}
