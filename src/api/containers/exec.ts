/**
 * Implements `docker exec`. A client creates an exec session, starts it, and then queries its exit
 * code. The daemon keeps the most recent sessions in memory.
 */
import { z } from 'zod'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { EXIT_CODE_NOT_RUNNABLE } from '../../runtime/operations/process-session.ts'
import type {
  ExecProcess,
  ExecProcessRequest,
  TerminalSize,
} from '../../runtime/operations/process-session.ts'
import { isUp } from './container-filters.ts'
import type { ContainerOperations, NodeContainer } from './container-ports.ts'
import { proxySession } from './stream-proxy.ts'
import { parseDetachKeys } from './detach-keys.ts'
import type { ApiComponents } from '../ports.ts'
import { empty, json, errorJson } from '../http/reply.ts'
import type { Reply } from '../http/reply.ts'
import { jsonBody, parameter } from '../http/request.ts'
import type { ApiRequest } from '../http/request.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'
import { decode } from '../http/decode.ts'
import { integer, stringList } from '../http/schema-fields.ts'
import { streamType } from '../http/stream-frames.ts'

/** Maximum number of sessions kept. Beyond that, the oldest one that is not running is dropped. */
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
  exec?: ExecProcess
  isStarted: boolean
  exitCode?: number
  /** True if the session ended before all output was delivered. */
  isInterrupted?: boolean
}

export function execRoutes(components: ApiComponents): readonly Route[] {
  const { operations } = components
  if (operations === undefined) return []
  const sessions = new ExecSessions(components, operations)
  return [
    route('POST', '/containers/{name}/exec', 'change', (request) => sessions.create(request)),
    route('POST', '/exec/{id}/start', 'change', (request) => sessions.start(request)),
    route('POST', '/exec/{id}/resize', 'change', (request) => sessions.resize(request)),
    route('GET', '/exec/{id}/json', 'read', (request) => json(sessions.inspect(request))),
  ]
}

class ExecSessions {
  readonly #components: ApiComponents
  readonly #operations: ContainerOperations
  readonly #sessions = new Map<string, ExecSession>()

  constructor(components: ApiComponents, operations: ContainerOperations) {
    this.#components = components
    this.#operations = operations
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
    if (!isUp(container)) return errorJson(409, `container ${container.id} is not running`)
    if (await this.#operations.isFrozen(container)) {
      const message = `container ${container.id} is paused, unpause the container before exec`
      return errorJson(409, message)
    }
    // The ID starts with the node ID, so that any manager can locate the session.
    const { nodeId } = this.#components.swarm.status()
    const random = Buffer.from(this.#components.random.bytes(ID_BYTES)).toString('hex')
    const id = `${nodeId}${random}`.slice(0, random.length)
    this.#evictOldest()
    this.#sessions.set(id, { id, container, config, isStarted: false })
    return json({ Id: id }, 201)
  }

  async start(request: ApiRequest): Promise<Reply> {
    const session = this.#find(request)
    const { config, container } = session
    const { Detach: isDetached = false, ConsoleSize: size = config.ConsoleSize } = decode(
      startBody,
      await jsonBody(request),
    )
    if (session.isStarted) return errorJson(409, `exec ${session.id} has already been started`)
    session.isStarted = true
    const { AttachStdin: hasInput = false, Tty: hasTerminal = false } = config
    const exec = await this.#run(session, buildExecRequest(config, { size, isDetached }))
    const { user, command } = request.requester
    const { log } = this.#components
    log.info({ container: container.name, program: config.Cmd?.[0], user, command }, 'exec')
    if (isDetached) return empty()
    const keys = hasTerminal ? parseDetachKeys(config.DetachKeys ?? '') : undefined
    return {
      type: 'session',
      contentType: streamType(request, hasTerminal),
      proxy: async (connection) => {
        const proxied = proxySession(connection, exec, {
          hasInput,
          hasOutput: config.AttachStdout ?? false,
          hasErrors: config.AttachStderr ?? false,
          detachKeys: keys,
          signal: request.signal,
        })
        await proxied.catch((error: unknown) => {
          session.isInterrupted = true
          throw error
        })
        // If the client received no error frame, only the exit code can report the failure. That
        // happens with a terminal, whose stream has no frames, and when the relaying manager was
        // killed before it could send the frame.
        const isRelayLost = isSwarmError(connection.errored, 'UNAVAILABLE')
        if (request.signal.aborted && (hasTerminal || isRelayLost)) session.isInterrupted = true
        // Clients query the exit code as soon as the connection closes.
        if (exec.output.readableEnded) await exec.exitCode
      },
    }
  }

  resize(request: ApiRequest): Reply {
    const { exec } = this.#find(request)
    const size = sizeParameter(request)
    exec?.resize(size)
    return empty()
  }

  inspect(request: ApiRequest): object {
    const session = this.#find(request)
    const { id, container, config, exitCode, exec } = session
    const [entrypoint = '', ...args] = config.Cmd ?? []
    return {
      ID: id,
      Running: exec !== undefined && exitCode === undefined,
      ExitCode: reportedExitCode(session),
      ProcessConfig: {
        tty: config.Tty ?? false,
        entrypoint,
        arguments: args,
        privileged: config.Privileged ?? false,
        ...(config.User && { user: config.User }),
      },
      OpenStdin: config.AttachStdin ?? false,
      OpenStderr: config.AttachStderr ?? false,
      OpenStdout: config.AttachStdout ?? false,
      CanRemove: false,
      ContainerID: container.id,
      DetachKeys: config.DetachKeys ?? '',
      Pid: exec?.pid() ?? 0,
    }
  }

  async #run(session: ExecSession, request: ExecProcessRequest): Promise<ExecProcess> {
    const exec = await this.#operations.run(session.container, request).catch((error: unknown) => {
      session.exitCode = EXIT_CODE_NOT_RUNNABLE
      throw error
    })
    session.exec = exec
    exec.exitCode.then(
      (code) => (session.exitCode = code),
      (error: unknown) => {
        session.exitCode = EXIT_CODE_UNKNOWN
        const fields = { container: session.container.name, err: errorText(error) }
        this.#components.log.warn(fields, 'cannot get the exit code of an exec')
      },
    )
    return exec
  }

  #find(request: ApiRequest): ExecSession {
    const id = parameter(request, 'id')
    const session = this.#sessions.get(id)
    if (session !== undefined) return session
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

function buildExecRequest(
  config: ExecConfig,
  {
    size,
    isDetached,
  }: { readonly size: readonly number[] | undefined; readonly isDetached: boolean },
): ExecProcessRequest {
  const { Cmd: argv = [], Env: env = [], WorkingDir: cwd = '', User: user = '' } = config
  const streams = config.AttachStdin === true ? 'all' : 'output'
  return {
    argv,
    env,
    cwd: cwd === '' ? undefined : cwd,
    user: user === '' ? undefined : user,
    isPrivileged: config.Privileged ?? false,
    terminal: config.Tty === true ? toTerminalSize(size) : undefined,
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

function isEvictable({ isStarted, exitCode }: ExecSession): boolean {
  return !isStarted || exitCode !== undefined
}

function toTerminalSize([rows = 0, columns = 0]: readonly number[] = []): TerminalSize {
  return rows > 0 && columns > 0 ? { rows, columns } : DEFAULT_TERMINAL_SIZE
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
