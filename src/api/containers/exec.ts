/**
 * Implements `docker exec`. A client creates an exec session, starts it, and then queries its exit
 * code. The daemon keeps the most recent sessions in memory.
 */
import type { Duplex } from 'node:stream'
import * as z from 'zod'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { EventAttributes } from '../../base/event-log.ts'
import type {
  ExecProcess,
  ExecProcessRequest,
  TerminalSize,
} from '../../runtime/operations/process-session.ts'
import { EXIT_CODE_NOT_RUNNABLE, startFailureExitCode } from '../../formats/start-failure.ts'
import { printableLine } from '../../base/printable.ts'
import { localAdmission } from '../admission/gates.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'
import { proxySession } from './stream-proxy.ts'
import { parseDetachKeys } from './detach-keys.ts'
import { rejectUnlessRunning } from './running-container.ts'
import type { ApiComponents } from '../components.ts'
import { empty, json, errorJson, type Reply } from '../../http/reply.ts'
import { flag, jsonBody, parameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import { decode } from '../../http/decode.ts'
import { integer, stringList } from '../../http/schema-fields.ts'
import { FRAME_STREAMS, frame, streamType } from '../../http/stream-frames.ts'
import { containerEvent, execAction } from '../../containers/local-events.ts'

export type ExecJson = ReturnType<ExecSessions['inspect']>

/**
 * Maximum number of sessions kept. Beyond that, the oldest one that is not running is dropped.
 * @limit nodes Running exec processes through one node.
 */
const SESSIONS_MAX = 1_000
const ID_BYTES = 32

/** The exit code that Docker reports when a process's real exit code was lost. */
const EXIT_CODE_UNKNOWN = 255

/** The classic terminal size, used when the client does not specify one. */
const DEFAULT_TERMINAL_SIZE: TerminalSize = { rows: 24, columns: 80 }

const createBody = z
  .looseObject({
    User: z.string(),
    Privileged: z.boolean(),
    Tty: z.boolean(),
    ConsoleSize: z.array(integer),
    AttachStdin: z.boolean(),
    AttachStdout: z.boolean(),
    AttachStderr: z.boolean(),
    DetachKeys: z.string(),
    Env: stringList,
    WorkingDir: z.string(),
    Cmd: stringList,
  })
  .exactPartial()

const startBody = z
  .looseObject({ Detach: z.boolean(), Tty: z.boolean(), ConsoleSize: z.array(integer) })
  .exactPartial()

type ExecConfig = z.output<typeof createBody>

/** An exec session, tracked from its creation. */
interface ExecSession {
  readonly id: string
  readonly container: NodeContainer
  readonly config: ExecConfig
  readonly warnings: readonly string[]
  /** The latest terminal size that the client has asked for. */
  size: TerminalSize | undefined
  exec?: ExecProcess
  isStarted: boolean
  exitCode?: number
  /** True if the session ended before all output was delivered. */
  isInterrupted?: boolean
}

export function execRoutes(components: ApiComponents): readonly Route[] {
  const sessions = new ExecSessions(components)
  return [
    route('POST', '/containers/{name}/exec', 'change', (request) => sessions.create(request)),
    route('POST', '/exec/{id}/start', 'change', (request) => sessions.start(request)),
    route('POST', '/exec/{id}/resize', 'change', (request) => sessions.resize(request)),
    route('GET', '/exec/{id}/json', 'read', (request) => json(sessions.inspect(request))),
  ]
}

class ExecSessions {
  readonly #components: ApiComponents
  readonly #sessions = new Map<string, ExecSession>()

  constructor(components: ApiComponents) {
    this.#components = components
    components.inspector.addExecSource((containerId) =>
      [...this.#sessions.values()]
        .filter(({ container, exitCode }) => container.id === containerId && exitCode === undefined)
        .map(({ id }) => id),
    )
  }

  async create(request: ApiRequest): Promise<Reply> {
    const container = this.#components.containers.find(parameter(request, 'name'))
    const config = decode(createBody, await jsonBody(request))
    const { Cmd: argv = [], WorkingDir: cwd = '' } = config
    if (argv.length === 0) throw new SwarmError('INVALID_ARGUMENT', 'No exec command specified')
    if (cwd !== '' && !cwd.startsWith('/')) {
      throw new SwarmError('INVALID_ARGUMENT', `workdir ${cwd}: must be an absolute path`)
    }
    parseDetachKeys(config.DetachKeys ?? '')
    const rejection = await rejectUnlessRunning(this.#components.operations, container, 'exec')
    if (rejection !== undefined) return rejection
    const addsAccess = config.Privileged === true || Boolean(config.User)
    const admission = addsAccess ? await localAdmission(this.#components, request) : undefined
    const warnings = (await admission?.admitExec(container, config)) ?? []
    // The ID starts with the node ID, so that any manager can locate the session.
    const { nodeId } = this.#components.swarm.status()
    const random = Buffer.from(this.#components.random.bytes(ID_BYTES)).toString('hex')
    const id = `${nodeId}${random}`.slice(0, random.length)
    this.#evictOldest()
    const size = toTerminalSize(config.ConsoleSize)
    this.#sessions.set(id, { id, container, config, warnings, size, isStarted: false })
    this.#emit({ id, container }, execAction('exec_create', argv))
    return json({ Id: id }, 201)
  }

  async start(request: ApiRequest): Promise<Reply> {
    const session = this.#find(request)
    const body = decode(startBody, await jsonBody(request))
    const rejection = await this.#rejectUnlessRunning(session)
    if (rejection !== undefined) return rejection
    // As in Docker, the start request selects the stream format, even if there is a terminal.
    const client = { request, isRaw: body.Tty === true, isDetached: body.Detach === true }
    if (session.isStarted) return alreadyStartedReply(session, client)
    session.isStarted = true
    this.#emit(session, execAction('exec_start', session.config.Cmd ?? []))
    session.size = toTerminalSize(body.ConsoleSize) ?? session.size
    if (client.isDetached) {
      return this.#run(session, request, true).then(() => empty(), detachedFailureReply)
    }
    // As in Docker, the process starts after the response headers have been sent. docker-py loses
    // any output that arrives together with them.
    return sessionReply(client, (connection) => this.#runAttached(session, client, connection))
  }

  async #runAttached(session: ExecSession, client: ExecClient, connection: Duplex): Promise<void> {
    const { config } = session
    const hasStreams = Boolean(config.AttachStdin || config.AttachStdout || config.AttachStderr)
    let exec: ExecProcess
    try {
      exec = await this.#run(session, client.request, !hasStreams)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      const stream = config.AttachStderr === true ? 'stderr' : 'stdout'
      writeMessage(connection, client, stream, errorText(error))
      return
    }
    for (const warning of config.AttachStderr === true ? session.warnings : []) {
      connection.write(messageBytes(client, 'stderr', `WARNING: ${printableLine(warning)}`))
    }
    // A Skein extension. On a Unix socket, a client that has exited looks like one that has only
    // closed its input, so a silent process would never get its hang-up.
    if (flag(client.request, 'hangUpOnEof')) connection.once('end', () => connection.destroy())
    const onDetach = (): void => this.#emit(session, 'exec_detach')
    if (hasStreams) await proxyExec({ session, exec, onDetach }, client, connection)
    else connection.resume()
  }

  async resize(request: ApiRequest): Promise<Reply> {
    const session = this.#find(request)
    const size = sizeParameter(request)
    const rejection = await this.#rejectUnlessRunning(session)
    if (rejection !== undefined) return rejection
    session.size = size
    session.exec?.resize(size)
    return empty()
  }

  inspect(request: ApiRequest) {
    const session = this.#find(request)
    const { id, container, config, isStarted, exitCode, exec } = session
    const detachKeys = config.DetachKeys ? parseDetachKeys(config.DetachKeys) : []
    return {
      ID: id,
      Running: isStarted && exitCode === undefined,
      ExitCode: reportedExitCode(session),
      ProcessConfig: processConfigJson(session),
      OpenStdin: config.AttachStdin ?? false,
      OpenStderr: config.AttachStderr ?? false,
      OpenStdout: config.AttachStdout ?? false,
      CanRemove: false,
      ContainerID: container.id,
      DetachKeys: Buffer.from(detachKeys).toString('base64'),
      Pid: exec?.pid() ?? 0,
    }
  }

  async #run(
    session: ExecSession,
    { requester }: ApiRequest,
    isDetached: boolean,
  ): Promise<ExecProcess> {
    const request = buildExecRequest(session, isDetached)
    const exec = await this.#components.operations
      .run(session.container, request)
      .catch((error: unknown) => {
        session.exitCode = startFailureExitCode(errorText(error)) ?? EXIT_CODE_NOT_RUNNABLE
        throw error
      })
    session.exec = exec
    // A detached process can have a terminal, which would block it once its buffer is full.
    if (isDetached) exec.output.resume()
    const { user, command } = requester
    const [program] = request.argv
    this.#components.log.info({ container: session.container.name, program, user, command }, 'exec')
    // The client may have resized the terminal while the process was starting.
    if (session.size !== undefined && session.size !== request.terminal) exec.resize(session.size)
    const onExit = (code: number): void => {
      session.exitCode = code
      this.#emit(session, 'exec_die', { exitCode: String(code) })
    }
    exec.exitCode.then(onExit, (error: unknown) => {
      onExit(EXIT_CODE_UNKNOWN)
      const fields = { container: session.container.name, err: error }
      this.#components.log.warn(fields, 'cannot get the exit code of an exec')
    })
    return exec
  }

  #rejectUnlessRunning({ container }: ExecSession): Promise<Reply | undefined> {
    const current = this.#components.containers.find(container.id)
    return rejectUnlessRunning(this.#components.operations, current, 'exec')
  }

  #emit(
    { id, container }: Pick<ExecSession, 'id' | 'container'>,
    action: string,
    extra?: EventAttributes,
  ): void {
    this.#components.events.emit(containerEvent(container, action, { execID: id, ...extra }))
  }

  #find(request: ApiRequest): ExecSession {
    const id = parameter(request, 'id')
    const session = this.#sessions.get(id)
    // An exec session is removed together with its container.
    const containers = this.#components.containers.list()
    if (session !== undefined && containers.some((other) => other.id === session.container.id))
      return session
    throw new SwarmError('NOT_FOUND', `No such exec instance: ${id}`)
  }

  #evictOldest(): void {
    if (this.#sessions.size < SESSIONS_MAX) return
    const oldest = [...this.#sessions.values()].find(isEvictable)
    if (oldest === undefined) {
      const message = `exec: the limit of ${SESSIONS_MAX} running exec processes has been reached`
      throw new SwarmError('RESOURCE_EXHAUSTED', message)
    }
    this.#sessions.delete(oldest.id)
  }
}

/** The client that starts an exec session. */
interface ExecClient {
  readonly request: ApiRequest
  /** Whether it expects the output without frames. */
  readonly isRaw: boolean
  readonly isDetached: boolean
}

function sessionReply(
  { request, isRaw }: ExecClient,
  proxy: (connection: Duplex) => Promise<void>,
): Reply {
  return { type: 'session', contentType: streamType(request, isRaw), isFramed: !isRaw, proxy }
}

/** Compose starts an exec again after attaching to it, and treats an error status as a failure. */
function alreadyStartedReply({ id, exitCode }: ExecSession, client: ExecClient): Reply {
  const state = exitCode === undefined ? 'is already running' : 'has already run'
  const message = `exec command ${id} ${state}`
  if (client.isDetached) return errorJson(409, message)
  return sessionReply(client, (connection) => {
    writeMessage(connection, client, 'stdout', message)
    return Promise.resolve()
  })
}

/** @throws `error` if its code determines the response */
function detachedFailureReply(error: unknown): Reply {
  if (!isSwarmError(error) || startFailureExitCode(errorText(error)) === undefined) throw error
  return errorJson(400, errorText(error))
}

/** Reports a problem as output, because clients do not show the body of a failed upgrade. */
function writeMessage(connection: Duplex, ...message: Parameters<typeof messageBytes>): void {
  // Unread input would keep the connection from closing.
  connection.resume().write(messageBytes(...message))
}

function messageBytes(
  { isRaw }: ExecClient,
  stream: 'stdout' | 'stderr',
  text: string,
): Uint8Array {
  const line = Buffer.from(`${text}\r\n`)
  return isRaw ? line : frame(FRAME_STREAMS[stream], line)
}

interface RunningExec {
  readonly session: ExecSession
  readonly exec: ExecProcess
  readonly onDetach: () => void
}

async function proxyExec(
  { session, exec, onDetach }: RunningExec,
  { request, isRaw }: ExecClient,
  connection: Duplex,
): Promise<void> {
  const { config } = session
  const proxied = proxySession(connection, exec, {
    hasInput: config.AttachStdin ?? false,
    hasOutput: config.AttachStdout ?? false,
    hasErrors: config.AttachStderr ?? false,
    isFramed: !isRaw,
    onDetach,
    detachKeys: config.Tty === true ? parseDetachKeys(config.DetachKeys ?? '') : undefined,
    signal: request.signal,
  })
  await proxied.catch((error: unknown) => {
    session.isInterrupted = true
    throw error
  })
  // If the client received no error frame, only the exit code can report the failure. That happens
  // with a stream that has no frames, and when the relaying manager was killed before it could send
  // the frame.
  const isRelayLost = isSwarmError(connection.errored, 'UNAVAILABLE')
  if (request.signal.aborted && (isRaw || isRelayLost)) session.isInterrupted = true
  // Clients query the exit code as soon as the connection closes.
  if (exec.output.readableEnded) await exec.exitCode
}

function buildExecRequest(
  { config, container, size }: ExecSession,
  isDetached: boolean,
): ExecProcessRequest {
  const { Cmd: argv = [], Env: env = [], WorkingDir: cwd = '', User: user = '' } = config
  const streams = config.AttachStdin === true ? 'all' : 'output'
  return {
    argv,
    env,
    cwd: cwd === '' ? undefined : cwd,
    user: user === '' ? undefined : user,
    groups: container.task.spec.ContainerSpec.Groups,
    isPrivileged: config.Privileged ?? false,
    terminal: config.Tty === true ? (size ?? DEFAULT_TERMINAL_SIZE) : undefined,
    streams: isDetached ? 'none' : streams,
  }
}

/**
 * Returns the exit code to show to clients. They treat both 0 and null as success, so an
 * interrupted session must report neither.
 */
function reportedExitCode({ exitCode, isInterrupted = false }: ExecSession): number | null {
  return isInterrupted ? exitCode || EXIT_CODE_UNKNOWN : (exitCode ?? null)
}

function processConfigJson({ config, container }: ExecSession) {
  const [entrypoint = '', ...args] = config.Cmd ?? []
  const user = config.User || container.task.spec.ContainerSpec.User || container.local?.image.user
  return {
    tty: config.Tty ?? false,
    entrypoint,
    arguments: args,
    privileged: config.Privileged ?? false,
    ...(user && { user }),
  }
}

function isEvictable({ isStarted, exitCode }: ExecSession): boolean {
  return !isStarted || exitCode !== undefined
}

function toTerminalSize([rows = 0, columns = 0]: readonly number[] = []): TerminalSize | undefined {
  return rows > 0 && columns > 0 ? { rows, columns } : undefined
}

/** Parses the `h` and `w` query parameters. @throws INVALID_ARGUMENT */
export function sizeParameter({ query }: ApiRequest): TerminalSize {
  const [rows = Number.NaN, columns = Number.NaN] = ['h', 'w'].map((name) => {
    const text = query.get(name) ?? ''
    return /^\d{1,5}$/.test(text) ? Number(text) : Number.NaN
  })
  if (!Number.isNaN(rows) && !Number.isNaN(columns)) return { rows, columns }
  throw new SwarmError('INVALID_ARGUMENT', 'resize: h and w must be numbers of rows and columns')
}
