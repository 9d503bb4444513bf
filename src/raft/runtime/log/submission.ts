/**
 * Commands that any member takes: the leader applies them, the others forward them to it. Whatever
 * certainly took no effect is tried again until the caller's time is over; what may have taken
 * effect never is. The answer is that of this member's own state machine, which applies the same
 * entry: so answers need not travel.
 */
import { delay, type Clock } from '../../base/clock.ts'
import { isRaftError, RaftError, type RaftErrorCode } from '../../base/errors.ts'
import type { EntryId, Index } from '../../core/log/entry.ts'
import type { Role } from '../../core/ready.ts'
import type { Driver } from '../driver.ts'
import { abortError, type CallOptions } from './pending-calls.ts'
import type { ServerId, Transport } from '../ports.ts'
import { assertCommand, type Applied } from './proposals.ts'

/** Rest between two tries, milliseconds: an election takes longer. */
const RETRY_MS = 50

/** The member that was asked. */
interface Asked<R> {
  readonly role: Role
  readonly leader: ServerId | undefined
  apply(data: Uint8Array, options: CallOptions): Promise<Applied<R>>
  waitApplied(index: Index, options: CallOptions): Promise<void>
}

/** What commands are submitted with. */
interface SubmissionParts<R> {
  readonly raft: Asked<R>
  readonly driver: Pick<Driver<R>, 'isRunning' | 'options' | 'responses'>
  readonly clock: Clock
  readonly transport: Pick<Transport, 'forward'>
}

/** Brings `data` to whoever leads. @throws as `Raft.submit` */
export async function submit<R>(
  parts: SubmissionParts<R>,
  data: Uint8Array,
  { signal, timeoutMs = parts.driver.options.timeoutMs }: CallOptions,
): Promise<Applied<R>> {
  assertCommand(data)
  const { clock, driver } = parts
  const endMs = clock.monotonicMs() + timeoutMs
  const leftMs = (): number => Math.max(0, endMs - clock.monotonicMs())
  const left = (): CallOptions => ({ signal, timeoutMs: leftMs() })
  return driver.responses.during(async () => {
    for (;;) {
      try {
        return await attempt(parts, data, left)
      } catch (error) {
        const isWithoutEffect =
          isRaftError(error, 'NOT_LEADER') || isRaftError(error, 'UNAVAILABLE')
        if (!isWithoutEffect || leftMs() <= RETRY_MS) throw error
      }
      await rest(clock, signal)
    }
  })
}

/** Codes that say the same to who forwarded a command as to who gave it to the leader. */
const PASSED: ReadonlySet<string> = new Set<RaftErrorCode>([
  'NOT_LEADER',
  'UNAVAILABLE',
  'FAILED_PRECONDITION',
  'INVALID_ARGUMENT',
  'RESOURCE_EXHAUSTED',
])

/** The leader's side. A leader that stops or fails leaves open what becomes of the command. */
export async function takeForwarded(
  raft: Pick<Asked<unknown>, 'apply'>,
  command: Uint8Array,
): Promise<EntryId> {
  try {
    const { index, term } = await raft.apply(command, {})
    return { index, term }
  } catch (error) {
    if (!isRaftError(error) || PASSED.has(error.code)) throw error
    const message = 'raft: the leader could not finish; the command may still take effect'
    throw new RaftError('TIMED_OUT', message, { cause: error })
  }
}

async function attempt<R>(
  parts: SubmissionParts<R>,
  data: Uint8Array,
  left: () => CallOptions,
): Promise<Applied<R>> {
  const { raft, driver } = parts
  // One that has stopped says so there.
  if (raft.role === 'leader' || !driver.isRunning) return raft.apply(data, left())
  const place = await forward(parts, data, left())
  await raft.waitApplied(place.index, left())
  const noted = driver.responses.of(place)
  if (noted !== undefined) return { ...place, response: noted.response as R }
  const message = 'raft: the command took effect, but a snapshot has replaced its answer here'
  throw new RaftError('TIMED_OUT', message)
}

async function forward<R>(
  { raft, clock, transport }: SubmissionParts<R>,
  data: Uint8Array,
  { signal, timeoutMs = 0 }: CallOptions,
): Promise<EntryId> {
  const { leader } = raft
  if (leader === undefined) throw new RaftError('UNAVAILABLE', 'raft: no leader is known')
  if (transport.forward === undefined) {
    const message = `raft: this transport forwards no commands; ask ${leader}`
    throw new RaftError('FAILED_PRECONDITION', message)
  }
  const ending = new AbortController()
  const onAbort = (): void => ending.abort(abortError(signal))
  const timer = clock.after(timeoutMs, () => {
    const message = 'raft: the leader did not answer in time; the command may still take effect'
    ending.abort(new RaftError('TIMED_OUT', message))
  })
  signal?.addEventListener('abort', onAbort, { once: true })
  if (signal?.aborted === true) onAbort()
  try {
    return await transport.forward(leader, data, { signal: ending.signal })
  } finally {
    timer.cancel()
    signal?.removeEventListener('abort', onAbort)
  }
}

async function rest(clock: Clock, signal: AbortSignal | undefined): Promise<void> {
  try {
    await delay(clock, RETRY_MS, signal)
  } catch {
    throw abortError(signal)
  }
}
