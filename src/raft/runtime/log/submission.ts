/**
 * Submits commands from any member. The leader applies a command itself, and any other member
 * forwards it to the leader. An attempt that certainly had no effect is retried until the caller's
 * timeout. An attempt that may have taken effect is never retried. The response comes from the
 * local state machine, which applies the same entry, so responses never cross the network.
 */
import { delay, type Clock } from '../../base/clock.ts'
import { isRaftError, RaftError, type RaftErrorCode } from '../../base/errors.ts'
import type { EntryId, Index } from '../../core/log/entry.ts'
import type { Role } from '../../core/ready.ts'
import type { Driver } from '../driver.ts'
import { abortError, type CallOptions } from './pending-calls.ts'
import type { ServerId, Transport } from '../interfaces.ts'
import { assertCommand, type Applied } from './proposals.ts'

/** Delay between attempts. An election takes longer than this. */
const RETRY_MS = 50

/** The subset of `Raft` that submission uses. */
interface Submitter<R> {
  readonly role: Role
  readonly leader: ServerId | undefined
  apply(data: Uint8Array, options: CallOptions): Promise<Applied<R>>
  waitApplied(index: Index, options: CallOptions): Promise<void>
}

interface SubmissionComponents<R> {
  readonly raft: Submitter<R>
  readonly driver: Pick<Driver<R>, 'isRunning' | 'options' | 'responses'>
  readonly clock: Clock
  readonly transport: Pick<Transport, 'forward'>
}

/** Delivers `data` to the current leader. Throws like `Raft.submit`. */
export async function submit<R>(
  components: SubmissionComponents<R>,
  data: Uint8Array,
  { signal, timeoutMs = components.driver.options.timeoutMs }: CallOptions,
): Promise<Applied<R>> {
  assertCommand(data)
  const { clock, driver } = components
  const endMs = clock.monotonicMs() + timeoutMs
  const remainingMs = (): number => Math.max(0, endMs - clock.monotonicMs())
  const callOptions = (): CallOptions => ({ signal, timeoutMs: remainingMs() })
  return driver.responses.recordWhile(async () => {
    for (;;) {
      try {
        return await attempt(components, data, callOptions)
      } catch (error) {
        const hadNoEffect = isRaftError(error, 'NOT_LEADER') || isRaftError(error, 'UNAVAILABLE')
        if (!hadNoEffect || remainingMs() <= RETRY_MS) throw error
      }
      await waitToRetry(clock, signal)
    }
  })
}

/** Error codes that mean the same to a forwarding member as to a local caller. */
const PASS_THROUGH_CODES: ReadonlySet<string> = new Set<RaftErrorCode>([
  'NOT_LEADER',
  'UNAVAILABLE',
  'FAILED_PRECONDITION',
  'INVALID_ARGUMENT',
  'RESOURCE_EXHAUSTED',
])

/**
 * Applies a forwarded command on the leader. If the leader stops or fails meanwhile, the outcome is
 * unknown, which is reported as TIMED_OUT.
 */
export async function applyForwarded(
  raft: Pick<Submitter<unknown>, 'apply'>,
  command: Uint8Array,
): Promise<EntryId> {
  try {
    const { index, term } = await raft.apply(command, {})
    return { index, term }
  } catch (error) {
    if (!isRaftError(error) || PASS_THROUGH_CODES.has(error.code)) throw error
    const message = 'raft: the leader could not finish; the command may still take effect'
    throw new RaftError('TIMED_OUT', message, { cause: error })
  }
}

async function attempt<R>(
  components: SubmissionComponents<R>,
  data: Uint8Array,
  callOptions: () => CallOptions,
): Promise<Applied<R>> {
  const { raft, driver } = components
  // On a stopped member, `apply` throws the appropriate error.
  if (raft.role === 'leader' || !driver.isRunning) return raft.apply(data, callOptions())
  const entryId = await forward(components, data, callOptions())
  await raft.waitApplied(entryId.index, callOptions())
  const recorded = driver.responses.get(entryId)
  if (recorded !== undefined) return { ...entryId, response: recorded.response as R }
  const message = 'raft: the command took effect, but its response was lost to a snapshot'
  throw new RaftError('TIMED_OUT', message)
}

async function forward<R>(
  { raft, clock, transport }: SubmissionComponents<R>,
  data: Uint8Array,
  { signal, timeoutMs = 0 }: CallOptions,
): Promise<EntryId> {
  const { leader } = raft
  if (leader === undefined) throw new RaftError('UNAVAILABLE', 'raft: no leader is known')
  if (transport.forward === undefined) {
    const message = `raft: this transport cannot forward commands; retry on ${leader}`
    throw new RaftError('FAILED_PRECONDITION', message)
  }
  const controller = new AbortController()
  const onAbort = (): void => controller.abort(abortError(signal))
  const timer = clock.after(timeoutMs, () => {
    const message = 'raft: the leader did not respond in time; the command may still take effect'
    controller.abort(new RaftError('TIMED_OUT', message))
  })
  signal?.addEventListener('abort', onAbort, { once: true })
  if (signal?.aborted === true) onAbort()
  try {
    return await transport.forward(leader, data, { signal: controller.signal })
  } finally {
    timer.cancel()
    signal?.removeEventListener('abort', onAbort)
  }
}

async function waitToRetry(clock: Clock, signal: AbortSignal | undefined): Promise<void> {
  try {
    await delay(clock, RETRY_MS, signal)
  } catch {
    throw abortError(signal)
  }
}
