/** Connects a client to a debug container, which exists only for as long as this session. */
import { existsSync } from 'node:fs'
import { PassThrough, type Duplex } from 'node:stream'
import type { ApiComponents } from '../../api/components.ts'
import { proxySession } from '../../api/containers/stream-proxy.ts'
import { pause, rejectOnAbort } from '../../base/deadline.ts'
import { SwarmError, ignoreCode, isSwarmError } from '../../base/errors.ts'
import { tryParseJson } from '../../base/json.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'
import { decode } from '../../http/decode.ts'
import { frame } from '../../http/stream-frames.ts'
import type { ProcessSession } from '../../runtime/operations/process-session.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { slotName } from '../../store/task-names.ts'
import { terminalSize } from './api-types.ts'
import { STREAMS, splitFrames } from './frames.ts'

/** How often to check that the task and the client are still there. */
const CHECK_INTERVAL_MS = 2_000

/** After a hang-up, the container's init needs a moment to reap the command's processes. */
const HANG_UP = { signalName: 'SIGHUP', graceMs: 2_000 }

interface Session {
  readonly id: string
  readonly task: Task
  readonly connection: Duplex
  readonly signal: AbortSignal
}

/** Runs the container and then removes it. @throws if it does not start, or the task ends */
export async function runSession(components: ApiComponents, session: Session): Promise<void> {
  const { id, task, connection } = session
  const ended = new AbortController()
  const signal = AbortSignal.any([session.signal, ended.signal])
  const end = (reason: unknown): void => ended.abort(reason)
  watch(components, { ...session, signal }).catch(end)
  try {
    const exitCode = await rejectOnAbort(signal, run(components, { ...session, signal }, end))
    assertRunning(task)
    connection.write(frame(STREAMS.exit, Buffer.from(String(exitCode))))
  } finally {
    ended.abort()
    connection.unpipe().resume()
    await removeContainer(components, id)
  }
}

async function run(
  { containers, operations, lifecycle }: ApiComponents,
  { id, connection, signal }: Session,
  end: (reason: unknown) => void,
): Promise<number> {
  signal.throwIfAborted()
  const container = containers.find(id)
  // Both begin before the start, so that neither output nor the exit is missed.
  const attaching = operations.attach(container, { signal })
  const exitCode = operations.waitForExit(container, { condition: 'removed', signal })
  const proxy = async (): Promise<void> => {
    const attached = await attaching
    // A write fails once the command has exited, and its exit code is what counts then.
    attached.input.on('error', () => {})
    const streams = { hasInput: false, hasOutput: true, hasErrors: true, isFramed: true }
    const output = proxySession(connection, attached, { ...streams, signal })
    readClient(operations, container, attached, connection).catch(end)
    await output
  }
  await Promise.all([exitCode, proxy(), lifecycle.start(id)])
  return await exitCode
}

/** Passes on the client's input and terminal size. @throws ABORTED when the client has left */
async function readClient(
  operations: ApiComponents['operations'],
  container: NodeContainer,
  { input }: ProcessSession,
  connection: Duplex,
): Promise<never> {
  for await (const { stream, payload } of splitFrames(connection.pipe(new PassThrough()))) {
    if (stream === STREAMS.resize) {
      const [rows, columns] = decode(terminalSize, tryParseJson(payload.toString()))
      // The command may have just exited.
      await operations
        .resize(container, { rows, columns })
        .catch(ignoreCode('FAILED_PRECONDITION', 'UNAVAILABLE', 'NOT_FOUND'))
    } else if (!input.writable) continue
    else if (payload.length === 0) input.end()
    else await new Promise((resolve) => void input.write(payload, resolve))
  }
  throw new SwarmError('ABORTED', 'debug: the client has left')
}

/** Only a write reveals that a client has left while the command is not reading its input. */
async function watch(
  { clock }: ApiComponents,
  { task, connection, signal }: Session,
): Promise<void> {
  while (await pause(clock, CHECK_INTERVAL_MS, signal)) {
    assertRunning(task)
    if (connection.writableLength === 0) connection.write(frame(STREAMS.stdout, new Uint8Array()))
  }
}

/** A process loses its namespaces as it begins to exit, before the agent can know of that. */
function assertRunning(task: Task): void {
  if (existsSync(`/proc/${task.status.container?.pid}/ns/mnt`)) return
  const advice = `to see why, run: skein service ps ${task.serviceName}`
  throw new SwarmError('ABORTED', `task ${slotName(task)} has ended; ${advice}`)
}

/** A failure is only logged, because the next daemon tries again. */
export async function removeContainer(
  { lifecycle, log }: ApiComponents,
  id: string,
): Promise<void> {
  try {
    await lifecycle.stop(id, HANG_UP)
    await lifecycle.remove(id, { isForced: true, withVolumes: true })
  } catch (error) {
    // A container that has run removes itself.
    if (!isSwarmError(error, 'NOT_FOUND'))
      log.warn({ err: error, container: id }, 'cannot remove a debug container')
  }
}
