/** `GET /skein/changes`, which every node answers, whether or not it is in a swarm. */
import { flag } from '../http/request.ts'
import type { ApiRequest } from '../http/request.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'
import { ChangeFeed } from './change-feed.ts'
import type { FeedComponents } from './change-feed.ts'

export function changeRoutes(components: FeedComponents): readonly Route[] {
  let shared: ChangeFeed | undefined

  async function* lines(request: ApiRequest): AsyncGenerator<string> {
    const { caller, query, signal } = request
    const isStream = !query.has('stream') || flag(request, 'stream')
    const feed = (shared ??= new ChangeFeed(components))
    try {
      for await (const frame of feed.frames({ isReadOnly: caller?.access === 'read', signal })) {
        yield `${JSON.stringify(frame)}\n`
        if (!isStream) return
      }
    } finally {
      if (shared === feed && !feed.hasClients) {
        feed[Symbol.dispose]()
        shared = undefined
      }
    }
  }

  return [
    route('GET', '/skein/changes', 'read', (request) => {
      return {
        type: 'stream',
        status: 200,
        contentType: 'application/json',
        chunks: lines(request),
      }
    }),
  ]
}
