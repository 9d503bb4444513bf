/**
 * Gives a node the carried programs that its host lacks. The daemon unpacks the required ones when
 * it starts, and a feature unpacks its own on first use.
 *
 * An executable that carries nothing keeps using the programs that an earlier one has unpacked,
 * until the host has its own. Installing it therefore takes nothing away from a node.
 */
import { errorText, isDiskFullError, isSwarmError } from '../../base/errors.ts'
import { preconditionError, systemErrorCode } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { HostProgram } from '../requirements/programs.ts'
import { executionObstacle, findHostCopy, needsCarriedCopy } from './choice.ts'
import type { CarriedFiles } from './manifest.ts'
import { ProgramDirectory } from './program-directory.ts'
import { cleanUp, type CleanUpComponents } from '../clean-ups.ts'

interface Components extends CleanUpComponents {
  readonly files: CarriedFiles | undefined
  readonly log: Logger
}

interface NodeProgramOptions {
  readonly path: string
  /** Tests use programs of their own. */
  readonly hostPath?: string
}

export class NodePrograms {
  readonly #components: Components
  readonly #directory: ProgramDirectory
  readonly #hostPath: string | undefined
  /** Programs share their libraries, so only one is unpacked at a time. */
  readonly #queue = new SerialQueue()
  /** The choices. They do not change, because the daemon keeps the paths that it has found. */
  readonly #isCarried = new Map<HostProgram, boolean>()
  /** The fingerprint of each program's files when their content was last verified. */
  readonly #verified = new Map<HostProgram, string>()
  /** The latest problem with each program, so that it is logged only once. */
  readonly #problems = new Map<HostProgram, string | undefined>()

  constructor(components: Components, { path, hostPath }: NodeProgramOptions) {
    this.#components = components
    this.#directory = new ProgramDirectory(path)
    this.#hostPath = hostPath
  }

  /** Whether this daemon has chosen the carried copy of the program. */
  isCarried(program: HostProgram): boolean {
    return this.#isCarried.get(program) === true
  }

  /**
   * Chooses a copy of the program, once for each daemon, and unpacks or repairs the carried one. If
   * that fails, the copy of an earlier release or of the host stays in use.
   * @throws FAILED_PRECONDITION if it fails, and there is no other copy
   */
  provide(program: HostProgram): Promise<void> {
    return this.#queue.run(async () => {
      if (program.carried === undefined) return
      const problem = await this.#unpack(program).catch(storageProblem)
      const isNew = problem !== this.#problems.get(program)
      this.#problems.set(program, problem)
      if (problem === undefined) return
      if (isNew)
        this.#components.log.warn({ program: program.name, problem }, 'could not unpack a program')
      if (this.#directory.setInUse(program) ?? findHostCopy(program, this.#hostPath)) return
      throw preconditionError(
        `cannot unpack ${program.name} into ${this.#directory.path}: ${problem}`,
      )
    })
  }

  /** Returns what keeps the carried copy from running, if it is needed. */
  async #unpack(program: HostProgram): Promise<string | undefined> {
    const [directory, files] = [this.#directory, this.#components.files]
    if (!this.#isCarried.has(program)) await this.#choose(program)
    if (!this.isCarried(program) || files === undefined) return undefined
    if (this.#verified.get(program) === directory.fingerprint(files, program)) return undefined
    const obstacle = executionObstacle(directory.path)
    if (obstacle !== undefined) return obstacle
    const set = directory.setInUse(program)
    const isOnlyCopy = set === undefined ? !findHostCopy(program, this.#hostPath) : set === files.id
    const mayUseReserve = isOnlyCopy && program.need !== 'optional'
    await directory.add(files, program, { mayUseReserve })
    this.#verified.set(program, directory.fingerprint(files, program))
    return undefined
  }

  async #choose(program: HostProgram): Promise<void> {
    const prune = (): Promise<void> => this.#directory.prune(this.#components.files?.id)
    if (this.#isCarried.size === 0) await cleanUp(this.#components, this.#directory.path, prune)
    const isInUse = this.#directory.setInUse(program) !== undefined
    const isCarried = await needsCarriedCopy(program, { isInUse, hostPath: this.#hostPath })
    if (!isCarried) await this.#directory.remove(program)
    this.#isCarried.set(program, isCarried)
  }
}

function storageProblem(error: unknown): string {
  if (isDiskFullError(error)) return 'the disk is full'
  if (isSwarmError(error) || systemErrorCode(error) !== undefined) return errorText(error)
  throw error
}
