/** Keeps the CLI in the foreground of a container, for `run`, `start --attach` and `attach`. */
import { once } from 'node:events'
import type { Duplex } from 'node:stream'
import { parseDetachKeys, withoutDetachKeys } from '../../../api/containers/detach-keys.ts'
import { ignoreErrno } from '../../../base/errors.ts'
import type { AttachOptions, ContainerApi } from '../../client/container-api.ts'
import { assertTerminal, attachSession } from '../../client/terminal-session.ts'
import { CommandError } from '../../parser/command.ts'

/** Signals that are forwarded to the container instead of terminating the CLI. */
const FORWARDED_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT', 'SIGUSR1', 'SIGUSR2'] as const

/** As in Docker, the CLI exits at this many interrupts, because PID 1 often ignores them. */
const INTERRUPTS_MAX = 3

export interface ForegroundOptions extends AttachOptions {
  readonly hasTerminal: boolean
  readonly forwardsSignals: boolean
  /** Whether the container is removed when it exits. */
  readonly isAutoRemoved: boolean
}

/** Checks the options, so that a mistake is reported before anything is created or started. */
export function checkForeground({ hasTerminal, hasInput, detachKeys }: ForegroundOptions): void {
  if (hasTerminal && hasInput) assertTerminal()
  parseDetachKeys(detachKeys ?? '')
}

/**
 * Attaches to a container and calls `start`, in that order, so that neither output nor the exit is
 * missed. Resolves to the container's exit code, or to 0 if the user detaches.
 */
export async function runInForeground(
  container: ContainerApi,
  options: ForegroundOptions,
  start: () => Promise<void>,
): Promise<number> {
  using cleanup = new DisposableStack()
  const connection = cleanup.adopt(await container.attach(options), (socket) => socket.destroy())
  // An error before the session begins is thrown when the session reads from the connection.
  connection.on('error', () => {})
  const watch = cleanup.adopt(new AbortController(), (controller) => controller.abort())
  const condition = options.isAutoRemoved ? 'removed' : 'next-exit'
  const exitCode = await container.watchExit(condition, watch.signal)
  const run = async (): Promise<number> => {
    await start()
    return (await relayStreams(container, connection, options)) === 'detached' ? 0 : exitCode()
  }
  if (!options.forwardsSignals) return await run()
  cleanup.use(forwardSignals(container))
  return await Promise.race([run(), rejectAfterInterrupts(watch.signal)])
}

async function relayStreams(
  container: ContainerApi,
  connection: Duplex,
  { hasInput, hasTerminal, detachKeys }: ForegroundOptions,
): Promise<'detached' | 'ended'> {
  let outcome: 'detached' | 'ended' = 'ended'
  if (hasInput && hasTerminal) {
    // The daemon closes the connection in either case, so watch for the keys here as well.
    const onDetach = (): void => void (outcome = 'detached')
    process.stdin.pipe(withoutDetachKeys(parseDetachKeys(detachKeys ?? ''), onDetach)).resume()
  }
  const resize = (rows: number, columns: number): Promise<void> => container.resize(rows, columns)
  // A container may exit without reading all of its input. If the connection broke for another
  // reason, waiting for the exit code reports it.
  await attachSession(connection, { hasInput, hasTerminal, resize }).catch(
    ignoreErrno('EPIPE', 'ECONNRESET'),
  )
  return outcome
}

/** Forwards signals to a container until the result is disposed of. */
export function forwardSignals(container: ContainerApi): Disposable {
  const forward = (signal: NodeJS.Signals): void => {
    // The container may have just exited, in which case its output stream ends too.
    void container.kill(signal).catch(() => {})
  }
  for (const signal of FORWARDED_SIGNALS) process.on(signal, forward)
  return {
    [Symbol.dispose]: () => {
      for (const signal of FORWARDED_SIGNALS) process.off(signal, forward)
    },
  }
}

/** Rejects when the user keeps pressing Ctrl-C. */
async function rejectAfterInterrupts(signal: AbortSignal): Promise<never> {
  for (let count = 0; count < INTERRUPTS_MAX; count++) await once(process, 'SIGINT', { signal })
  const advice = 'the container may still be running. Use `skein stop` to stop it'
  throw new CommandError(`interrupted ${INTERRUPTS_MAX} times; ${advice}`, { exitCode: 130 })
}
