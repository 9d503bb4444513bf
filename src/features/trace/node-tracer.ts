/**
 * Traces this node's tasks, for its own API and for other managers (`trace-protocol.ts`). A probe
 * lives inside the generator that reads it, so it is detached however the trace ends.
 */
import type { TraceTarget } from './api-types.ts'
import { delay } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { BatchWriter } from './batch-writer.ts'
import type { Duplex } from '../../mesh/interfaces.ts'
import type { StoreView } from '../../store/view.ts'
import { KernelProbe, READ_EVENTS_MAX } from './kernel-probe.ts'
import { TaskSelection, type TaskSource } from './task-selection.ts'
import { encodeReport, type Report } from './trace-protocol.ts'
import type { ClockAndLog } from '../../base/components.ts'

/**
 * Each trace takes over 1 MiB of kernel memory. Further ones fail with RESOURCE_EXHAUSTED.
 * @limit monitoring Traces on one node at a time.
 */
const TRACES_MAX = 8

/** With `READ_EVENTS_MAX`, this limits the CPU time and bandwidth that a busy task can cause. */
const READ_INTERVAL_MS = 100

export interface NodeTracerComponents extends ClockAndLog, TaskSource {
  readonly store: StoreView
}

export interface TraceControl {
  /** Cancels the trace. */
  readonly signal: AbortSignal
  /** Ends the trace once the events so far have been delivered. */
  readonly finish: AbortSignal
}

export class NodeTracer {
  readonly #components: NodeTracerComponents
  #activeTraces = 0

  constructor(components: NodeTracerComponents) {
    this.#components = components
  }

  /**
   * @param managerId the node that asked for the trace
   * @yields `ready`, and then the other reports in order
   * @throws FAILED_PRECONDITION, PERMISSION_DENIED, RESOURCE_EXHAUSTED; the reason of `signal`
   */
  async *trace(
    managerId: string,
    target: TraceTarget,
    { signal, finish }: TraceControl,
  ): AsyncGenerator<Report> {
    const { clock, log } = this.#components
    this.#assertManager(managerId)
    using cleanup = new DisposableStack()
    cleanup.defer(this.#takeSlot())
    using probe = await KernelProbe.attach(clock)
    using tasks = new TaskSelection(this.#components, probe, target)
    log.info({ ...target, manager: managerId }, 'started a trace')
    yield { Type: 'ready' }
    for (;;) {
      const isFinishing = finish.aborted
      if (isFinishing) tasks[Symbol.dispose]()
      const { events, lost } = probe.read()
      yield* await tasks.toReports(events)
      if (lost > 0) yield { Type: 'lost', Count: lost }
      if (isFinishing && events.length < READ_EVENTS_MAX) return
      await delay(clock, READ_INTERVAL_MS, signal)
      // The manager may have been demoted.
      this.#assertManager(managerId)
    }
  }

  /** Serves one stream until it ends or `closing` aborts. */
  async serve(target: TraceTarget, stream: Duplex, closing: AbortSignal): Promise<void> {
    const finish = new AbortController()
    const cancel = new AbortController()
    // The manager sends no data, so the first read returns when it half-closes or resets.
    stream.source[Symbol.asyncIterator]()
      .next()
      .then(
        () => finish.abort(),
        (error: unknown) => cancel.abort(error),
      )
    const control = { signal: AbortSignal.any([cancel.signal, closing]), finish: finish.signal }
    const writer = new BatchWriter(stream)
    try {
      for await (const report of this.trace(stream.nodeId, target, control)) {
        await writer.write(encodeReport(report))
      }
    } finally {
      await writer.flush()
    }
  }

  #assertManager(nodeId: string): void {
    if (this.#components.store.get('nodes', nodeId)?.spec.Role === 'manager') return
    throw new SwarmError('PERMISSION_DENIED', `node ${nodeId} is not a manager`)
  }

  /** Returns a function that frees the slot. */
  #takeSlot(): () => void {
    if (this.#activeTraces >= TRACES_MAX) {
      const message = `it is already running ${TRACES_MAX} traces; stop one of them`
      throw new SwarmError('RESOURCE_EXHAUSTED', message)
    }
    this.#activeTraces += 1
    return () => {
      this.#activeTraces -= 1
    }
  }
}
