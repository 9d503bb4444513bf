/**
 * `docker exec`: a program beside a container's own. It is first described, then started, and its
 * exit code asked for afterwards; this daemon remembers the last of them.
 */
import { z } from 'zod'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { NOT_RUNNABLE } from '../../runtime/operations/process-session.ts'
import type {
  ExecProcess,
  ExecProcessRequest,
  TerminalSize,
} from '../../runtime/operations/process-session.ts'
import { isUp } from './container-filters.ts'
import type { ContainerWork, NodeContainer } from './container-ports.ts'
import { carrySession } from './stream-proxy.ts'
import { detachSequence } from './detach-keys.ts'
import type { ApiComponents } from '../ports.ts'
import { empty, json, refusal } from '../http/reply.ts'
import type { Reply } from '../http/reply.ts'
import { jsonBody, parameter } from '../http/request.ts'
import type { ApiRequest } from '../http/request.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'
import { decode } from '../http/decode.ts'
import { integer, texts } from '../http/schema-fields.ts'
import { streamType } from '../http/stream-frames.ts'

/** Programs that are remembered; of more, the oldest that has ended is forgotten. */
const PROGRAMS_MAX = 1_000
const ID_BYTES = 32

/** Docker's exit code for a process whose real one was lost. */
const EXIT_CODE_UNKNOWN = 255

/** Where a client says no size: that of old terminals. */
const SIZE_DEFAULT: TerminalSize = { rows: 24, columns: 80 }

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
    Env: texts,
    WorkingDir: z.string(),
    Cmd: texts,
  })
  .exactPartial()

const startBody = z
  .looseObject({ Detach: z.boolean(), Tty: z.boolean(), ConsoleSize: z.array(integer) })
  .exactPartial()

type ExecWishes = z.output<typeof createBody>

/** One program, from its description on. */
interface KnownProgram {
  readonly id: string
  readonly container: NodeContainer
  readonly wishes: ExecWishes
  program?: ExecProcess
  isStarted: boolean
  exitCode?: number
  /** The session broke off before all output was delivered. */
  isCut?: boolean
}

/** Routes of programs beside containers. */
export function execRoutes(components: ApiComponents): readonly Route[] {
  const { work } = components
  if (work === undefined) return []
  const programs = new Programs(components, work)
  return [
    route('POST', '/containers/{name}/exec', 'change', (request) => programs.create(request)),
    route('POST', '/exec/{id}/start', 'change', (request) => programs.start(request)),
    route('POST', '/exec/{id}/resize', 'change', (request) => programs.resize(request)),
    route('GET', '/exec/{id}/json', 'look', (request) => json(programs.inspect(request))),
  ]
}

class Programs {
  readonly #components: ApiComponents
  readonly #work: ContainerWork
  readonly #known = new Map<string, KnownProgram>()

  constructor(components: ApiComponents, work: ContainerWork) {
    this.#components = components
    this.#work = work
  }

  async create(request: ApiRequest): Promise<Reply> {
    const container = this.#components.containers.find(parameter(request, 'name'))
    const wishes = decode(createBody, await jsonBody(request))
    const { Cmd: argv = [], WorkingDir: cwd = '' } = wishes
    if (argv.length === 0) throw new SwarmError('INVALID_ARGUMENT', 'No exec command specified')
    if (cwd !== '' && !cwd.startsWith('/')) {
      throw new SwarmError('INVALID_ARGUMENT', `workdir ${cwd}: it must be an absolute path`)
    }
    detachSequence(wishes.DetachKeys ?? '')
    if (!isUp(container)) return refusal(409, `container ${container.id} is not running`)
    if (await this.#work.isFrozen(container)) {
      const message = `container ${container.id} is paused, unpause the container before exec`
      return refusal(409, message)
    }
    // It begins with the node, so that any manager finds the program.
    const { nodeId } = this.#components.swarm.status()
    const random = Buffer.from(this.#components.random.bytes(ID_BYTES)).toString('hex')
    const id = `${nodeId}${random}`.slice(0, random.length)
    this.#forgetOldest()
    this.#known.set(id, { id, container, wishes, isStarted: false })
    return json({ Id: id }, 201)
  }

  async start(request: ApiRequest): Promise<Reply> {
    const known = this.#find(request)
    const { wishes, container } = known
    const { Detach: isDetached = false, ConsoleSize: size = wishes.ConsoleSize } = decode(
      startBody,
      await jsonBody(request),
    )
    if (known.isStarted) return refusal(409, `exec ${known.id} has been started already`)
    known.isStarted = true
    const { AttachStdin: hasInput = false, Tty: hasTerminal = false } = wishes
    const program = await this.#run(known, programRequest(wishes, { size, isDetached }))
    const { user, command } = request.asker
    const { log } = this.#components
    log.info({ container: container.name, program: wishes.Cmd?.[0], user, command }, 'exec')
    if (isDetached) return empty()
    const keys = hasTerminal ? detachSequence(wishes.DetachKeys ?? '') : undefined
    return {
      type: 'session',
      contentType: streamType(request, hasTerminal),
      carry: async (connection) => {
        const carried = carrySession(connection, program, {
          hasInput,
          hasOutput: wishes.AttachStdout ?? false,
          hasErrors: wishes.AttachStderr ?? false,
          detachKeys: keys,
          signal: request.signal,
        })
        await carried.catch((error: unknown) => {
          known.isCut = true
          throw error
        })
        // Only the exit code can tell a client that got no error frame: a terminal has none, and a
        // relaying manager that is killed sends none.
        const isRelayLost = isSwarmError(connection.errored, 'UNAVAILABLE')
        if (request.signal.aborted && (hasTerminal || isRelayLost)) known.isCut = true
        // Clients ask for it when the connection has ended.
        if (program.output.readableEnded) await program.exitCode
      },
    }
  }

  resize(request: ApiRequest): Reply {
    const { program } = this.#find(request)
    const size = sizeParameter(request)
    program?.resize(size)
    return empty()
  }

  inspect(request: ApiRequest): object {
    const known = this.#find(request)
    const { id, container, wishes, exitCode, program } = known
    const [entrypoint = '', ...words] = wishes.Cmd ?? []
    return {
      ID: id,
      Running: program !== undefined && exitCode === undefined,
      ExitCode: reportedExitCode(known),
      ProcessConfig: {
        tty: wishes.Tty ?? false,
        entrypoint,
        arguments: words,
        privileged: wishes.Privileged ?? false,
        ...(wishes.User && { user: wishes.User }),
      },
      OpenStdin: wishes.AttachStdin ?? false,
      OpenStderr: wishes.AttachStderr ?? false,
      OpenStdout: wishes.AttachStdout ?? false,
      CanRemove: false,
      ContainerID: container.id,
      DetachKeys: wishes.DetachKeys ?? '',
      Pid: program?.pid() ?? 0,
    }
  }

  async #run(known: KnownProgram, request: ExecProcessRequest): Promise<ExecProcess> {
    const program = await this.#work.run(known.container, request).catch((error: unknown) => {
      known.exitCode = NOT_RUNNABLE
      throw error
    })
    known.program = program
    program.exitCode.then(
      (code) => (known.exitCode = code),
      (error: unknown) => {
        known.exitCode = EXIT_CODE_UNKNOWN
        const fields = { container: known.container.name, err: errorText(error) }
        this.#components.log.warn(fields, 'cannot get the exit code of an exec')
      },
    )
    return program
  }

  #find(request: ApiRequest): KnownProgram {
    const id = parameter(request, 'id')
    const known = this.#known.get(id)
    if (known !== undefined) return known
    throw new SwarmError('NOT_FOUND', `No such exec instance: ${id}`)
  }

  #forgetOldest(): void {
    if (this.#known.size < PROGRAMS_MAX) return
    const oldest = [...this.#known.values()].find(isOver)
    if (oldest === undefined) {
      const message = `exec: ${PROGRAMS_MAX} programs run beside containers, which is the limit`
      throw new SwarmError('RESOURCE_EXHAUSTED', message)
    }
    this.#known.delete(oldest.id)
  }
}

function programRequest(
  wishes: ExecWishes,
  {
    size,
    isDetached,
  }: { readonly size: readonly number[] | undefined; readonly isDetached: boolean },
): ExecProcessRequest {
  const { Cmd: argv = [], Env: env = [], WorkingDir: cwd = '', User: user = '' } = wishes
  const streams = wishes.AttachStdin === true ? 'all' : 'output'
  return {
    argv,
    env,
    cwd: cwd === '' ? undefined : cwd,
    user: user === '' ? undefined : user,
    isPrivileged: wishes.Privileged ?? false,
    terminal: wishes.Tty === true ? sizeOf(size) : undefined,
    streams: isDetached ? 'none' : streams,
  }
}

/** Clients take both 0 and null for success, which a session that was cut is not. */
function reportedExitCode({ exitCode, isCut = false }: KnownProgram): number | null {
  return isCut ? exitCode || EXIT_CODE_UNKNOWN : (exitCode ?? null)
}

function isOver({ isStarted, exitCode }: KnownProgram): boolean {
  return !isStarted || exitCode !== undefined
}

function sizeOf([rows = 0, columns = 0]: readonly number[] = []): TerminalSize {
  return rows > 0 && columns > 0 ? { rows, columns } : SIZE_DEFAULT
}

/** `h` and `w`. @throws INVALID_ARGUMENT */
export function sizeParameter({ query }: ApiRequest): TerminalSize {
  const [rows = Number.NaN, columns = Number.NaN] = ['h', 'w'].map((name) => {
    const text = query.get(name) ?? ''
    return /^\d{1,5}$/.test(text) ? Number(text) : Number.NaN
  })
  if (!Number.isNaN(rows) && !Number.isNaN(columns)) return { rows, columns }
  throw new SwarmError('INVALID_ARGUMENT', 'resize: h and w must be numbers of rows and columns')
}
