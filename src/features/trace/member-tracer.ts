/** Starts traces on a swarm member, and serves those that other managers start. */
import type { TraceRecord, TraceTarget, Tracer } from './api-types.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Duplex } from '../../mesh/ports.ts'
import { FrameReader } from '../../mesh/streams/frames.ts'
import { NodeTracer, type NodeTracerComponents, type TraceControl } from './node-tracer.ts'
import { SwarmTrace } from './swarm-trace.ts'
import { REPORT_BYTES_MAX, decodeReport, type Report } from './trace-protocol.ts'

export interface MemberTracerComponents extends NodeTracerComponents {
  /** Opens a stream that the other node passes to its {@link MemberTracer.serve}. */
  readonly openStream: (nodeId: string, header: unknown, signal: AbortSignal) => Promise<Duplex>
}

export class MemberTracer implements Tracer {
  readonly #components: MemberTracerComponents
  readonly #nodeId: string
  readonly #local: NodeTracer
  readonly #closing = new AbortController()

  constructor(components: MemberTracerComponents, options: { readonly nodeId: string }) {
    this.#components = components
    this.#nodeId = options.nodeId
    this.#local = new NodeTracer(components)
  }

  trace(target: TraceTarget, signal: AbortSignal): AsyncIterable<TraceRecord> {
    const openNode = (nodeId: string, control: TraceControl): AsyncIterable<Report> =>
      nodeId === this.#nodeId
        ? this.#local.trace(nodeId, target, control)
        : this.#traceRemote(nodeId, target, control)
    const cancelled = AbortSignal.any([signal, this.#closing.signal])
    return new SwarmTrace({ ...this.#components, openNode }, target, cancelled).run()
  }

  serve(header: unknown, stream: Duplex): Promise<void> {
    return this.#local.serve(header, stream, this.#closing.signal)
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
    const stream = await this.#components.openStream(nodeId, target, signal)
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

function whenAborted(signal: AbortSignal, listener: () => void): Disposable {
  if (signal.aborted) listener()
  signal.addEventListener('abort', listener, { once: true })
  return { [Symbol.dispose]: () => signal.removeEventListener('abort', listener) }
}
