/** A node's CDI devices. Their specs are read, and the parser is loaded, only on request. */
import { invalidArgument } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import { cdiNames } from '../../store/specs/device-options.ts'
import { offersHostAccess } from '../../store/tables/node-devices.ts'
import { builtinRuntimeName } from '../../store/tables/node-runtimes.ts'
import type { Catalogue } from '../cdi/catalogue.ts'
import type { SpecDirectories } from '../cdi/spec-directories.ts'
import type { Executor, TaskPlan } from '../executor.ts'
import { settingsOf } from '../oci/standalone-spec.ts'
import { CDI_DIRECTORIES_DEFAULT } from './runtime-definition.ts'

export class CdiDevices {
  readonly #specs: Lazy<SpecDirectories>

  constructor(directories: readonly string[] = CDI_DIRECTORIES_DEFAULT) {
    this.#specs = new Lazy(async () => {
      const { SpecDirectories } = await import('../cdi/spec-directories.ts')
      return new SpecDirectories(directories)
    })
  }

  async read(): Promise<Catalogue> {
    return (await this.#specs.get()).read()
  }

  /** Returns the plan with the edits of its CDI devices. @throws INVALID_ARGUMENT */
  async apply(plan: TaskPlan, executor: Executor): Promise<TaskPlan> {
    const names = cdiNames(settingsOf(plan).devices)
    if (names.length === 0) return plan
    if (!offersHostAccess(executor)) {
      const reason = `the runtime "${builtinRuntimeName(executor)}" cannot pass devices`
      throw invalidArgument(`device ${names.join(', ')}: ${reason}; use an ordinary container`)
    }
    const deviceEdits = await (await this.read()).editsFor(names)
    if (typeof deviceEdits === 'string') throw invalidArgument(deviceEdits)
    return { ...plan, deviceEdits }
  }
}
