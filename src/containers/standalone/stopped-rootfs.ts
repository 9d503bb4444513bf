/**
 * The files of a container that does not run, for `cp` and `export`. The runtime creates the
 * container and never starts it: so its volumes are where its program would see them, and nothing
 * is mounted in the host's tree but its root.
 */
import { join } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import type { ReadyImage } from '../../image/ports.ts'
import type { TaskPlan } from '../../runtime/executor.ts'
import { TaskFiles } from '../../runtime/shared/task-files.ts'
import type { RunnerComponents } from '../../agent/task-runner.ts'
import { containerTask } from './container-plan.ts'
import type { ContainerDefinition } from './container-record.ts'

/** Runtimes refuse a container whose program is missing. This one is always there. */
const NEVER_STARTED = '/proc/self/exe'

type Parts = Pick<RunnerComponents, 'executor' | 'volumes' | 'signal'>

/** A container's root directory, until it is disposed of. */
export interface OpenRoot extends AsyncDisposable {
  readonly path: string
}

/** A plan with the container's files and nothing else: no network, user, limits or log. */
export function filesPlan(
  definition: ContainerDefinition,
  {
    image,
    directory,
    withMounts,
  }: {
    readonly image: ReadyImage
    readonly directory: string
    readonly withMounts: boolean
  },
): TaskPlan {
  const { Image, Mounts = [] } = definition.wish.spec.ContainerSpec
  const lasting = Mounts.filter(({ Type: type }) => withMounts && type !== 'tmpfs')
  const ContainerSpec = { Image, Mounts: lasting, Command: [NEVER_STARTED], User: '0', Dir: '/' }
  return {
    task: { ...containerTask(definition), spec: { ContainerSpec, LogDriver: { Name: 'none' } } },
    // The image's volumes are among the container's mounts.
    image: { ...image, config: { ...image.config, volumes: [] } },
    directory,
    hostname: 'files',
    env: [],
    local: {},
  }
}

/** The root's path. {@link closeFiles} must follow, also when it throws. @throws UNAVAILABLE … */
export async function openFiles(
  { executor, volumes, signal }: Parts,
  plan: TaskPlan,
): Promise<string> {
  await volumes?.prepare(plan)
  await executor.prepare(plan, { signal })
  if (plan.task.spec.ContainerSpec.Mounts?.length === 0) return join(plan.directory, 'rootfs')
  const found = await executor.inspect(plan.directory)
  if (found.state === 'created') return `/proc/${found.pid}/root`
  const reason = 'its volumes can only be reached while it runs; start it, or install conmon'
  throw new SwarmError('UNAVAILABLE', `container ${plan.task.id}: ${reason}`)
}

/** Undoes {@link openFiles}; what was written stays. */
export async function closeFiles({ executor, volumes }: Parts, directory: string): Promise<void> {
  const files = new TaskFiles(directory)
  await executor.stop(directory, { signalName: 'SIGKILL', graceMs: 0 })
  await executor.release(directory)
  await volumes?.release(files.id)
  await files.clearRun()
}
