/** `GET /skein/changes`, which every node answers, whether or not it is in a swarm. */
import { flag, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../components.ts'
import { changeStreams } from './change-feed.ts'
import { loadProblemChecks } from '../problems/feature-problems.ts'

export function changeRoutes(components: ApiComponents): readonly Route[] {
  const frames = changeStreams(components)

  async function* lines(request: ApiRequest): AsyncGenerator<string> {
    const { caller, query, signal } = request
    const isStream = !query.has('stream') || flag(request, 'stream')
    await loadProblemChecks(components)
    for await (const frame of frames({ isReadOnly: caller?.access === 'read', signal })) {
      yield `${JSON.stringify(frame)}\n`
      if (!isStream && frame.HistoryFollows !== true) return
    }
  }

  return [
    skeinRoute('GET /skein/changes', 'read', (request) => {
      const chunks = lines(request)
      return { type: 'stream', status: 200, contentType: 'application/json', chunks }
    }),
  ]
}
