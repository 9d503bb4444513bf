/** Starts traces on a swarm member, and serves those that other managers start. */
import { whenAborted } from '../../base/deadline.ts'
import type { TraceRecord, TraceTarget } from './api-types.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Duplex, Mesh } from '../../mesh/interfaces.ts'
import { FrameReader } from '../../mesh/streams/frames.ts'
import { NodeTracer, type NodeTracerComponents, type TraceControl } from './node-tracer.ts'
import { SwarmTrace } from './swarm-trace.ts'
import { REPORT_BYTES_MAX, decodeReport, type Report } from './trace-protocol.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import type { Executor } from '../../runtime/executor.ts'
import { TaskDirectories } from '../../runtime/task-directory.ts'
import { TRACE_METHOD } from './methods.ts'

interface MemberTracerComponents extends Omit<NodeTracerComponents, 'whyUntraceable'> {
  readonly mesh: Pick<Mesh, 'openStream'>
  readonly runtimes: Runtimes
}

export class MemberTracer {
  readonly #components: MemberTracerComponents
  readonly #nodeId: string
  readonly #local: NodeTracer
  readonly #closing = new AbortController()

  constructor(
    components: MemberTracerComponents,
    options: { readonly nodeId: string; readonly dataDirectory: string },
  ) {
    this.#components = components
    this.#nodeId = options.nodeId
    const { runtimes } = components
    const directories = new TaskDirectories(options.dataDirectory)
    this.#local = new NodeTracer({
      ...components,
      whyUntraceable: async (id) => whyUntraceable(await runtimes.of(directories.path(id))),
    })
  }

  /**
   * Ends when the task has ended or the service has been removed.
   * @throws FAILED_PRECONDITION if none of the tasks can be traced; the reason of `signal`
   */
  trace(
    target: TraceTarget,
    signal: AbortSignal,
    store = this.#components.store,
  ): AsyncIterable<TraceRecord> {
    const openNode = (nodeId: string, control: TraceControl): AsyncIterable<Report> =>
      nodeId === this.#nodeId
        ? this.#local.trace(nodeId, target, control)
        : this.#traceRemote(nodeId, target, control)
    const cancelled = AbortSignal.any([signal, this.#closing.signal])
    return new SwarmTrace({ ...this.#components, store, openNode }, target, cancelled).run()
  }

  serve(target: TraceTarget, stream: Duplex): Promise<void> {
    return this.#local.serve(target, stream, this.#closing.signal)
  }

  /** Cancels all traces, because the replica and the links that they use are shutting down. */
  close(): void {
    const message = 'the trace ended because this node is stopping or leaving its swarm'
    this.#closing.abort(new SwarmError('SHUTTING_DOWN', message))
  }

  async *#traceRemote(
    nodeId: string,
    target: TraceTarget,
    { signal, finish }: TraceControl,
  ): AsyncGenerator<Report> {
    const stream = await this.#components.mesh.openStream(nodeId, TRACE_METHOD, target, { signal })
    const reset = (): void => stream.abort(new SwarmError('ABORTED', 'trace: cancelled'))
    using cleanup = new DisposableStack()
    cleanup.defer(reset)
    cleanup.use(whenAborted(signal, reset))
    cleanup.use(whenAborted(finish, () => void stream.end().catch(reset)))
    const frames = new FrameReader(REPORT_BYTES_MAX)
    for await (const chunk of stream.source) {
      for (const frame of frames.push(chunk)) yield decodeReport(frame)
    }
  }
}

function whyUntraceable({ isolation, enforcedLimits }: Executor): string | undefined {
  if (isolation === 'sandbox') {
    return 'it runs in a sandbox with its own kernel, so the host cannot see its processes'
  }
  if (enforcedLimits !== undefined) return undefined
  return 'it has no cgroup of its own, so its processes cannot be identified'
}
