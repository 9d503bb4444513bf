/**
 * Runs a shell next to a task.
 *
 * One upgraded request lasts for the whole session. The shell's container runs under Skein's init,
 * because the task's PID 1 might never reap its orphans, or might take their deaths for crashes.
 *
 * Known weaknesses:
 * - A command that ignores SIGHUP is killed with the init, so the task does inherit its processes.
 * - The container keeps running while the daemon is down after a crash.
 * - The task's node reports the audit event, which is only as trustworthy as that node.
 */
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
