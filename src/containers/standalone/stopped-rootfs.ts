/**
 * Opens the files of a stopped container, for `cp` and `export`. The runtime creates the container
 * but never starts it. Its volumes therefore appear where its process would see them, and only its
 * root file system is mounted on the host.
 */
import { basename } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import type { ReadyImage } from '../../image/interfaces.ts'
import type { TaskPlan } from '../../runtime/executor.ts'
import { clearRun } from '../../runtime/task-runs.ts'
import type { RunnerComponents } from '../../agent/runner-components.ts'
import { containerTask } from './container-plan.ts'
import type { ContainerDefinition } from './container-record.ts'

/**
 * The runtime rejects a container whose executable is missing, so use a path that always exists.
 */
const PLACEHOLDER_COMMAND = '/proc/self/exe'

type Components = Pick<RunnerComponents, 'runtimes' | 'volumes' | 'signal'>

/**
 * Builds a plan with only the container's files: no network, user, limits or log. It uses the
 * built-in runtime, because a sandbox would keep the mounts out of the host's reach.
 */
export function buildFileAccessPlan(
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
  const { Image, Mounts = [] } = definition.request.spec.ContainerSpec
  const persistent = Mounts.filter(({ Type: type }) => withMounts && type !== 'tmpfs')
  const ContainerSpec = {
    Image,
    Mounts: persistent,
    Command: [PLACEHOLDER_COMMAND],
    User: '0',
    Dir: '/',
  }
  return {
    task: { ...containerTask(definition), spec: { ContainerSpec, LogDriver: { Name: 'none' } } },
    // The container's mounts already include the image's volumes.
    image: { ...image, config: { ...image.config, volumes: [] } },
    directory,
    hostname: 'files',
    env: [],
    local: {},
  }
}

/**
 * Creates the container without starting it, and returns the path of its root. The caller must call
 * {@link closeFiles} afterwards, even if this throws.
 * @throws UNAVAILABLE, among others
 */
export async function openFiles(
  { runtimes, volumes, signal }: Components,
  plan: TaskPlan,
): Promise<string> {
  await volumes?.prepare(plan, { signal, onWaiting: () => Promise.resolve() })
  await runtimes.prepare(plan, { signal })
  const withMounts = plan.task.spec.ContainerSpec.Mounts?.length !== 0
  if (!withMounts || (await runtimes.inspect(plan.directory)).state === 'created') {
    return (await runtimes.require(plan.directory, 'copy')).root(plan.directory, { withMounts })
  }
  const reason = 'its volumes are accessible only while it runs; start it, or install conmon'
  throw new SwarmError('UNAVAILABLE', `container ${plan.task.id}: ${reason}`)
}

/** Undoes {@link openFiles}. Files that were written are kept. */
export async function closeFiles(
  { runtimes, volumes }: Components,
  directory: string,
): Promise<void> {
  await runtimes.stop(directory, { signalName: 'SIGKILL', graceMs: 0 })
  await runtimes.release(directory)
  await volumes?.release(basename(directory))
  await clearRun(directory)
}
