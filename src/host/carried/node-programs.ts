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

interface NodeProgramOptions {
  readonly path: string
  /** Tests use programs of their own. */
  readonly hostPath?: string
}

export class NodePrograms {
  readonly #files: CarriedFiles | undefined
  readonly #log: Logger
  readonly #directory: ProgramDirectory
  readonly #hostPath: string | undefined
  /** Programs share their libraries, so only one is unpacked at a time. */
  readonly #queue = new SerialQueue()
  readonly #settled = new Set<HostProgram>()
  #isPruned = false

  constructor(
    { files, log }: { readonly files: CarriedFiles | undefined; readonly log: Logger },
    { path, hostPath }: NodeProgramOptions,
  ) {
    this.#files = files
    this.#log = log
    this.#directory = new ProgramDirectory(path)
    this.#hostPath = hostPath
  }

  /**
   * Chooses a copy of the program, once for each daemon. If this release's copy cannot be unpacked,
   * that of an earlier release or of the host stays in use.
   * @throws FAILED_PRECONDITION if it cannot be unpacked, and there is no other copy
   */
  provide(program: HostProgram): Promise<void> {
    return this.#queue.run(async () => {
      if (program.carried === undefined || this.#settled.has(program)) return
      const problem = await this.#choose(program).catch(storageProblem)
      if (problem === undefined) {
        this.#settled.add(program)
      } else if (this.#directory.setInUse(program) ?? findHostCopy(program, this.#hostPath)) {
        this.#log.warn({ program: program.name, problem }, 'could not unpack a carried program')
      } else {
        const { path } = this.#directory
        throw preconditionError(`cannot unpack ${program.name} into ${path}: ${problem}`)
      }
    })
  }

  /** Returns what keeps the carried copy from running, if it is needed. */
  async #choose(program: HostProgram): Promise<string | undefined> {
    const [directory, files, hostPath] = [this.#directory, this.#files, this.#hostPath]
    if (!this.#isPruned) await directory.prune(files?.id)
    this.#isPruned = true
    const set = directory.setInUse(program)
    if (!(await needsCarriedCopy(program, { isInUse: set !== undefined, hostPath }))) {
      await directory.remove(program)
      return undefined
    }
    if (files === undefined) return undefined
    const obstacle = executionObstacle(directory.path)
    if (obstacle !== undefined) return obstacle
    const isOnlyCopy = set === undefined ? !findHostCopy(program, hostPath) : set === files.id
    await directory.add(files, program, {
      mayUseReserve: isOnlyCopy && program.need !== 'optional',
    })
    return undefined
  }
}

function storageProblem(error: unknown): string {
  if (isDiskFullError(error)) return 'the disk is full'
  if (isSwarmError(error) || systemErrorCode(error) !== undefined) return errorText(error)
  throw error
}
