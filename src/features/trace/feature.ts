/**
 * Traces the programs, connections and OOM kills of tasks.
 *
 * An eBPF probe recognises tasks by their cgroups. It cannot see a task that has no cgroup of its
 * own, or that runs in a sandbox with its own kernel.
 */
import { Lazy } from '../../base/lazy.ts'
import type { TraceComponents } from './routes.ts'
import type { Feature } from '../../daemon/feature.ts'
import { TRACE_METHOD } from './methods.ts'

export const trace: Feature<TraceComponents> = {
  routes: [
    {
      areas: ['skein/trace'],
      load: async () => (await import('./routes.ts')).traceRoutes,
    },
  ],
  open({ base, options: { dataDirectory }, engine: { runtimes }, whileMember }) {
    const current = whileMember(({ nodeId, store, mesh }, running, agent) => {
      const tracer = new Lazy(async () => {
        const { MemberTracer } = await import('./member-tracer.ts')
        const components = { ...base, store, mesh, runtimes, agent: agent() }
        return new MemberTracer(components, { nodeId, dataDirectory })
      })
      mesh.handleStream(TRACE_METHOD, async (...call) => (await tracer.get()).serve(...call))
      running.defer(async () => (await tracer.peek())?.close())
      return tracer
    })
    return { components: { tracer: () => current().get() } }
  },
}
