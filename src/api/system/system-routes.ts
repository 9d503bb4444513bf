/** `_ping`, `version` and `info`: the first requests that clients make. */
import { infoJson } from './info-json.ts'
import { versionJson } from './version-json.ts'
import type { ApiComponents } from '../ports.ts'
import { json } from '../http/reply.ts'
import type { Reply } from '../http/reply.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'

export function systemRoutes(components: ApiComponents): readonly Route[] {
  return [
    route('GET', '/_ping', 'read', () => ping(components)),
    route('GET', '/version', 'read', () => json(versionJson(components.describe()))),
    route('GET', '/info', 'read', async ({ apiVersion }) => {
      const images = await components.images.list()
      return json(infoJson(components, { imageCount: images.length, apiVersion }))
    }),
  ]
}

/**
 * Answers `/_ping`. The docker CLI uses the `Swarm` header only to hide subcommands in its help.
 */
function ping(components: ApiComponents): Reply {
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
