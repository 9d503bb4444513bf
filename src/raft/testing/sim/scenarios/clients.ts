/**
 * The simulated clients. They call the API of whichever node an action names. If a write fails with
 * a code that guarantees no effect, that guarantee is checked. After any other failure, the outcome
 * counts as unknown.
 */
import { RaftError, isRaftError, type RaftErrorCode } from '../../../base/errors.ts'
import type { Index } from '../../../core/log/entry.ts'
import type { History, PendingCall } from '../checks/history.ts'
import {
  encodeCommand,
  encodeExternalState,
  type RegisterMachine,
} from '../environment/register-machine.ts'
import type { SimNode } from '../environment/sim-node.ts'
import type { Verdict } from '../checks/verdict.ts'
import type { Action, Operation } from './actions.ts'

/** Error codes that guarantee that a write or restore had no effect. */
const NO_EFFECT_CODES: readonly RaftErrorCode[] = [
  'NOT_LEADER',
  'UNAVAILABLE',
  'RESOURCE_EXHAUSTED',
  'INVALID_ARGUMENT',
]

type RestoreAction = Operation & { readonly type: 'restore' }

/** Makes calls and records their outcomes. */
export class Clients {
  readonly #history: History
  readonly #verdict: Verdict
  /** Open calls, with the node instance that serves each. A call ends if its instance crashes. */
  readonly #calls = new Map<PendingCall, string>()

  constructor(history: History, verdict: Verdict) {
    this.#history = history
    this.#verdict = verdict
  }

  /** Sends `action.count` concurrent writes to `node`. */
  write(node: SimNode, action: Action & { readonly type: 'write' }): void {
    for (let count = 0; count < action.count; count += 1) this.#write(node, action)
  }

  /** Reads from `node`, which may be a follower or the leader. */
  read(node: SimNode, key: number): void {
    const { raft, machine } = node
    if (raft === undefined || machine === undefined) return
    const call = this.#begin(node, { kind: 'read', key, id: 0, expected: undefined })
    const read = async (): Promise<void> => {
      await raft.waitApplied(await raft.readIndex())
      this.#finish(call, () =>
        this.#history.onRead(call, stateIndex(machine, raft.appliedIndex), machine.get(key)),
      )
    }
    node.runWhenFree(() => this.#recordIfFailed(call, read()))
  }

  /**
   * Performs a lease read on `node`, which believes that it is the leader. The read runs as soon as
   * the process is free, so a paused leader handles it before anything else.
   */
  leaseRead(node: SimNode, key: number): void {
    if (node.raft === undefined) return
    const call = this.#begin(node, { kind: 'read', key, id: 0, expected: undefined })
    node.runWhenFree(() => this.#recordIfFailed(call, this.#leaseRead(node, call)))
  }

  async #leaseRead({ raft, machine }: SimNode, call: PendingCall): Promise<void> {
    if (raft === undefined || machine === undefined) return
    const readState = (index: Index): [Index, number] => {
      return [stateIndex(machine, index), machine.get(call.key)]
    }
    const [index, value] = await raft.read(readState, { consistency: 'lease' })
    this.#finish(call, () => this.#history.onRead(call, index, value))
  }

  /** Reads the local state of `node` if it is provably at most `boundMs` old. */
  boundedRead(
    node: SimNode,
    { key, boundMs, waitMs }: { readonly key: number; boundMs: number; waitMs: number },
  ): void {
    const { raft, machine } = node
    if (raft === undefined || machine === undefined) return
    const call = this.#begin(node, { kind: 'read', key, id: 0, expected: undefined })
    const readState = (applied: Index): void => {
      const index = stateIndex(machine, applied)
      this.#finish(call, () =>
        this.#history.onBoundedRead(call, { index, boundMs }, machine.get(key)),
      )
    }
    const wait = waitMs > 0 ? { timeoutMs: waitMs } : {}
    const options = { consistency: 'bounded', maxStalenessMs: boundMs, ...wait } as const
    node.runWhenFree(() => this.#recordIfFailed(call, raft.read(readState, options)))
  }

  /** Restores an external state through `node`, replacing the entire replicated state. */
  restore(node: SimNode, { sourceBehaviour, chunkDelayMs }: RestoreAction, keys: number): void {
    const { raft } = node
    if (raft === undefined) return
    const values = new Map<number, number>()
    for (let key = 1; key <= keys; key += 1) values.set(key, this.#history.newId())
    const id = this.#history.newId()
    this.#verdict.mix(id)
    const call = this.#begin(node, { kind: 'restore', key: 0, id, expected: undefined, values })
    const chunks = encodeExternalState(id, values)
    const sizeBytes = chunks.reduce((sum, { length }) => sum + length, 0)
    const restore = async (): Promise<void> => {
      const declaredBytes = sourceBehaviour === 'wrongSize' ? sizeBytes + 1 : sizeBytes
      const source = slowSource(node, chunks, { sourceBehaviour, chunkDelayMs })
      const index = await raft.restore(source, { sizeBytes: declaredBytes })
      if (sourceBehaviour !== 'complete')
        this.#verdict.fail(
          'client-result',
          `a restore with a bad source (${sourceBehaviour}) was accepted`,
        )
      this.#finish(call, () => this.#history.onRestored(call, index))
    }
    this.#history.onRestoreStarted({ id, values })
    this.#recordIfFailed(call, restore())
  }

  /** Marks the open calls of a crashed instance as having an unknown outcome. */
  onCrash(instance: string): void {
    for (const [call, owner] of this.#calls) {
      if (owner === instance) this.#finish(call, () => this.#history.onUnknown(call))
    }
  }

  /** Calls that have not returned. */
  get waiting(): readonly PendingCall[] {
    return [...this.#calls.keys()]
  }

  #write(node: SimNode, { key, swap, padding }: Action & { readonly type: 'write' }): void {
    const { raft } = node
    if (raft === undefined) return
    const id = this.#history.newId()
    const expected = swap ? this.#history.lastValue(key) : undefined
    const call = this.#begin(node, { kind: 'write', key, id, expected })
    const write = async (): Promise<void> => {
      const { index, response } = await raft.apply(encodeCommand({ id, key, expected, padding }))
      this.#finish(call, () => this.#history.onWritten(call, index, response))
    }
    this.#recordIfFailed(call, write())
  }

  #begin(node: SimNode, call: Omit<PendingCall, 'invokedAt' | 'floor'>): PendingCall {
    const pending = this.#history.begin(call)
    this.#calls.set(pending, node.instanceName)
    return pending
  }

  #recordIfFailed(call: PendingCall, outcome: Promise<void>): void {
    outcome.catch((error: unknown) => {
      if (!isRaftError(error)) {
        this.#verdict.fail('crash', `a ${call.kind} threw ${String(error)}`)
      } else if (NO_EFFECT_CODES.includes(error.code)) {
        this.#finish(call, () => this.#history.onRejected(call))
      } else this.#finish(call, () => this.#history.onUnknown(call))
    })
  }

  #finish(call: PendingCall, record: () => void): void {
    if (this.#calls.delete(call)) record()
  }
}

/**
 * Returns the log index that the machine's state corresponds to. At the end of a restore, this is
 * briefly ahead of `appliedIndex`.
 */
function stateIndex(machine: RegisterMachine, appliedIndex: Index): Index {
  return Math.max(machine.index, appliedIndex)
}

/** @yields the chunks at the pace of a slow source; a broken source fails partway through */
async function* slowSource(
  node: SimNode,
  chunks: readonly Uint8Array[],
  { sourceBehaviour, chunkDelayMs }: Pick<RestoreAction, 'sourceBehaviour' | 'chunkDelayMs'>,
): AsyncGenerator<Uint8Array> {
  for (const [position, chunk] of chunks.entries()) {
    if (sourceBehaviour === 'failing' && position > 0) {
      throw new RaftError('INVALID_ARGUMENT', 'the restore source failed')
    }
    if (chunkDelayMs > 0) await node.sleep(chunkDelayMs)
    yield chunk
  }
  if (sourceBehaviour === 'failing')
    throw new RaftError('INVALID_ARGUMENT', 'the restore source failed')
}
