/** Connects `src/features/trace/` to the mesh and the agent, and loads it on the first trace. */
import type { Agent } from '../../agent/agent.ts'
import type { TraceRecord, TraceTarget, Tracer } from './api-types.ts'
import type { Clock } from '../../base/clock.ts'
import { Lazy } from '../../base/lazy.ts'
import type { Logger } from '../../base/log.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import type { Executor } from '../../runtime/executor.ts'
import { TaskDirectories } from '../../runtime/task-directory.ts'
import type { MemberTracer } from './member-tracer.ts'

const TRACE_METHOD = 'agent.trace'

interface LazyTracerComponents {
  readonly agent: Agent
  readonly runtimes: Runtimes
  readonly dataDirectory: string
  readonly clock: Clock
  readonly log: Logger
}

export class LazyTracer implements Tracer {
  readonly #tracer: Lazy<MemberTracer>

  constructor(components: LazyTracerComponents, { nodeId, store, mesh }: SwarmMember) {
    this.#tracer = new Lazy(async () => {
      const { MemberTracer } = await import('./member-tracer.ts')
      const { runtimes, dataDirectory } = components
      const directories = new TaskDirectories(dataDirectory)
      return new MemberTracer(
        {
          ...components,
          store,
          whyUntraceable: async (id) => whyUntraceable(await runtimes.of(directories.path(id))),
          openStream: (to, header, signal) => mesh.openStream(to, TRACE_METHOD, header, { signal }),
        },
        { nodeId },
      )
    })
    mesh.handleStream(TRACE_METHOD, async (header, stream) => {
      await (await this.#tracer.get()).serve(header, stream)
    })
  }

  async *trace(target: TraceTarget, signal: AbortSignal): AsyncGenerator<TraceRecord> {
    yield* (await this.#tracer.get()).trace(target, signal)
  }

  async close(): Promise<void> {
    const tracer = await this.#tracer.peek()
    tracer?.close()
  }
}

function whyUntraceable({ isolation, enforcedLimits }: Executor): string | undefined {
  if (isolation === 'sandbox') {
    return 'it runs in a sandbox with its own kernel, so the host cannot see its processes'
  }
  if (enforcedLimits !== undefined) return undefined
  return 'it has no cgroup of its own, so its processes cannot be identified'
}
