/**
 * Gives a node the carried programs that its host lacks. The daemon unpacks the required ones when
 * it starts, and a feature unpacks its own on first use.
 *
 * An executable that carries nothing still finds the programs that an earlier one has unpacked, so
 * installing it does not take them away from a node that depends on them.
 */
import {
  SwarmError,
  errorText,
  isDiskFullError,
  isSwarmError,
  systemErrorCode,
} from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { HostProgram } from '../requirements/programs.ts'
import { executionObstacle, needsCarriedCopy } from './choice.ts'
import type { CarriedFiles, CarriedProgram } from './manifest.ts'
import { ProgramDirectory } from './program-directory.ts'

interface NodeProgramOptions {
  readonly path: string
  /** Tests use programs of their own. */
  readonly hostPath?: string
}

export class NodePrograms {
  readonly #files: CarriedFiles
  readonly #log: Logger
  readonly #directory: ProgramDirectory
  readonly #hostPath: string | undefined
  /** Programs share their libraries, so only one is unpacked at a time. */
  readonly #queue = new SerialQueue()
  readonly #settled = new Set<HostProgram>()
  #isPruned = false

  constructor(
    { files, log }: { readonly files: CarriedFiles; readonly log: Logger },
    { path, hostPath }: NodeProgramOptions,
  ) {
    this.#files = files
    this.#log = log
    this.#directory = new ProgramDirectory(files, path)
    this.#hostPath = hostPath
  }

  /**
   * Chooses a copy of the program, once for each daemon. If this release's copy cannot be unpacked,
   * that of an earlier release stays in use.
   * @throws FAILED_PRECONDITION if the program is needed, but cannot be unpacked
   */
  provide(program: HostProgram): Promise<void> {
    return this.#queue.run(async () => {
      const carried = this.#files.programs[program.name]
      if (carried === undefined || this.#settled.has(program)) return
      const problem = await this.#choose(program, carried).catch(storageProblem)
      if (problem === undefined) {
        this.#settled.add(program)
      } else if (this.#directory.has(carried)) {
        this.#log.warn({ program: program.name, problem }, 'could not renew a carried program')
      } else {
        const message = `cannot unpack ${program.name} into ${this.#directory.path}: ${problem}`
        throw new SwarmError('FAILED_PRECONDITION', message)
      }
    })
  }

  /** Returns what keeps the carried copy from running, if it is needed. */
  async #choose(program: HostProgram, carried: CarriedProgram): Promise<string | undefined> {
    const directory = this.#directory
    if (!this.#isPruned) await directory.prune()
    this.#isPruned = true
    const situation = { isInUse: directory.has(carried), hostPath: this.#hostPath }
    if (!(await needsCarriedCopy(program, situation))) {
      await directory.remove(carried)
      return undefined
    }
    const obstacle = executionObstacle(directory.path)
    if (obstacle === undefined) await directory.add(carried)
    return obstacle
  }
}

function storageProblem(error: unknown): string {
  if (isDiskFullError(error)) return 'the disk is full'
  if (isSwarmError(error) || systemErrorCode(error) !== undefined) return errorText(error)
  throw error
}
