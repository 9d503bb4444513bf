/**
 * Manages deploy keys, and lets their clients in through the mesh port. The core limits what they
 * may do (`api/deploy-keys/`).
 */
import type { Duplex } from 'node:stream'
import { SwarmError } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import type { Feature } from '../../daemon/feature.ts'
import type { Caller } from '../../http/callers.ts'
import type { KeyServer } from './connection/server.ts'

export const deployKeys: Feature = {
  routes: [
    {
      areas: ['skein/keys'],
      needsDataKey: true,
      load: async () => (await import('./routes.ts')).keyRoutes,
    },
  ],
  open({ base, whileMember }) {
    const listening = Promise.withResolvers<(caller: Caller) => Duplex>()
    whileMember((member, running) => {
      let server: KeyServer | undefined
      const loading = new Lazy(async () => {
        const connect = await listening.promise
        const { KeyServer } = await import('./connection/server.ts')
        if (running.disposed) throw new SwarmError('SHUTTING_DOWN', 'the membership has ended')
        server = running.use(new KeyServer({ ...base, member, connect }))
        return server
      })
      member.mesh.serveClients({
        onLogin: (stream, connection) =>
          void loading.get().then(
            (loaded) => loaded.serve(stream, connection),
            (error: Error) => {
              base.log.warn({ err: error }, 'cannot serve a deploy key')
              connection.abort(error)
            },
          ),
        onApi(stream, connection) {
          if (server?.maybeConnect(stream, connection) === true) return
          stream.abort(new SwarmError('UNAUTHENTICATED', 'deploy key: not logged in'))
        },
      })
    })
    return { components: {}, onListening: listening.resolve }
  },
}
