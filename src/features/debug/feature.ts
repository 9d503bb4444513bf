/** Runs a shell next to a task. See docs/internals/features/debug.md. */
import { addAuditOutbox } from '../../daemon/audit-outbox.ts'
import type { Feature } from '../../daemon/feature.ts'
import type { DebugComponents } from './routes.ts'

export const debug: Feature<DebugComponents> = {
  routes: [
    {
      areas: ['skein/debug'],
      isRelayed: true,
      load: async () => (await import('./routes.ts')).debugRoutes,
    },
  ],
  open(node) {
    const { runtimes, standaloneContainers } = node.engine
    const outbox = node.whileMember((member, running) =>
      addAuditOutbox(node, member, running, 'debug-sessions'),
    )
    const abandoned = standaloneContainers.list().filter(({ local }) => local.local.isDebug)
    return {
      components: { runtimes, openOutbox: () => outbox()() },
      async onListening() {
        if (abandoned.length === 0) return
        const { removeContainer } = await import('./session.ts')
        await Promise.all(abandoned.map(({ id }) => removeContainer(node.api, id)))
      },
    }
  },
}
