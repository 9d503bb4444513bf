/**
 * `skein daemon --purge`: ends the daemon of a data directory and removes what it left on this
 * machine: containers, mounts, interfaces, firewall table, and the directory. For the end of a
 * trial, and for a node whose durable data is damaged beyond use.
 */
import { mkdir, readFile, readdir, realpath, rm, rmdir } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { chooseExecutor } from '../runtime/choose-executor.ts'
import { hasErrno } from '../base/json-file.ts'
import type { Executor } from '../runtime/executor.ts'
import { VolumeStore } from '../volumes/volume-store.ts'
import { delay } from '../base/clock.ts'
import type { Clock } from '../base/clock.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import { copyLayers } from '../image/storage/layer-copy.ts'
import type { Logger } from '../base/log.ts'
import type { Random } from '../base/random.ts'
import { loadNative } from '../host/addon.ts'
import { readMembership } from '../cluster/membership-file.ts'
import { lockDataDirectory, lockHolder } from './data-directory/data-lock.ts'
import { unlinkDockerSocket } from './system/docker-socket.ts'
import { HostKernel } from './adapters/network/host-kernel.ts'
import { stopKeeper } from '../host/keeper/keeper.ts'
import { purgeLocalNetworks } from './adapters/network/local-networks.ts'
import { LatestMembership } from './adapters/latest-membership.ts'
import { createOptionsCipher } from '../volumes/option-encryption.ts'

/** How long the daemon may take to end after SIGKILL: it frees its memory first, on any machine. */
const KILL_TIMEOUT_MS = 30_000

const POLL_MS = 20

interface Components {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

/** Whose daemon it is. */
interface PurgeOptions {
  readonly dataDirectory: string
  readonly listenAddress: string
  readonly socketPath: string
}

/**
 * Removes everything of the daemon of `dataDirectory`. @throws FAILED_PRECONDITION,
 * RUNTIME_FAILED
 */
export async function purgeNode(components: Components, options: PurgeOptions): Promise<void> {
  const { dataDirectory } = options
  await endDaemon(components.clock, dataDirectory)
  await stopKeeper(dataDirectory)
  const lock = await lockDataDirectory(dataDirectory)
  try {
    let nodeId = await nodeIdOf(join(dataDirectory, 'swarm'))
    const swarm = { nodeId: () => nodeId, addressPools: () => [] }
    // On a full disk no executor works: first what no container stands on.
    for (const name of ['swarm', 'images/blobs']) await remove(join(dataDirectory, name))
    await using kernel = await HostKernel.probe({ ...components, swarm }, options)
    // An earlier purge that was cut short, or a damaged membership.
    if (nodeId === '') nodeId = (await kernel.claimant()) ?? ''
    const parts = { ...components, networks: kernel.taskNetworks, copyLayers }
    const executor = await chooseExecutor(parts, { dataDirectory, swarm, isolation: 'chroot' })
    // Not left to the executor: what ran the containers may have been uninstalled before.
    for (const directory of await directoriesIn(dataDirectory, 'tasks')) {
      await kernel.taskNetworks.detach(basename(directory))
    }
    await removeTasks(executor, dataDirectory, ['containers', 'tasks'])
    // Nobody uses any: what they have mounted is unmounted.
    const seal = createOptionsCipher(components, dataDirectory)
    await VolumeStore.open({ ...components, seal }, dataDirectory)
    const membership = new LatestMembership()
    const native = loadNative()
    await purgeLocalNetworks({ ...components, native, kernel, membership }, dataDirectory)
    await kernel.leave()
    await assertNothingMounted(dataDirectory)
  } finally {
    await lock.release()
  }
  await removeDataDirectory(dataDirectory)
  await unlinkDockerSocket(options.socketPath)
}

/** One that is a mount point or a link stays, empty: whoever made it so may want it again. */
export async function removeDataDirectory(path: string): Promise<void> {
  for (const name of await readdir(path)) await remove(join(path, name))
  try {
    await rmdir(path)
  } catch (error) {
    if (!hasErrno(error, 'EBUSY', 'ENOTDIR')) throw error
  }
}

/**
 * Removes all tasks, whatever is known of them, and what they shared. Containers of the node alone
 * are among `kinds` when the node itself goes. @throws RUNTIME_FAILED
 */
export async function removeTasks(
  executor: Executor,
  dataDirectory: string,
  kinds: readonly ('containers' | 'tasks')[] = ['tasks'],
): Promise<void> {
  const directories = await Promise.all(kinds.map((kind) => directoriesIn(dataDirectory, kind)))
  for (const directory of directories.flat()) {
    await executor.remove(directory)
    await remove(directory)
  }
  await executor.dispose()
}

function remove(path: string): Promise<void> {
  return rm(path, { recursive: true, force: true })
}

/** Empty when the membership cannot be read any more: that may be why somebody purges. */
async function nodeIdOf(swarmDirectory: string): Promise<string> {
  try {
    return (await readMembership(swarmDirectory))?.nodeId ?? ''
  } catch (error) {
    if (isSwarmError(error, 'STORAGE_CORRUPT') || isSwarmError(error, 'NEWER_FORMAT')) return ''
    throw error
  }
}

async function endDaemon(clock: Clock, dataDirectory: string): Promise<void> {
  const holder = await lockHolder(dataDirectory)
  if (holder === undefined) return
  process.kill(holder.pid, 'SIGKILL')
  const deadline = clock.monotonicMs() + KILL_TIMEOUT_MS
  while (clock.monotonicMs() < deadline) {
    if ((await lockHolder(dataDirectory)) === undefined) return
    await delay(clock, POLL_MS)
  }
  const what = `data directory ${dataDirectory}: process ${holder.pid} could not be stopped`
  throw new SwarmError('FAILED_PRECONDITION', what)
}

/** Every entry counts, also one that the agent could not read. */
async function directoriesIn(dataDirectory: string, kind: string): Promise<string[]> {
  const parent = join(dataDirectory, kind)
  await mkdir(parent, { recursive: true })
  return (await readdir(parent)).map((name) => join(parent, name))
}

/** Removing a directory with a mount in it would reach into the mounted files. */
async function assertNothingMounted(dataDirectory: string): Promise<void> {
  const root = await realpath(dataDirectory)
  const mounts = await readFile('/proc/self/mounts', 'utf8')
  const inside = mounts
    .split('\n')
    .map((line) => line.split(' ')[1] ?? '')
    .find((path) => path.startsWith(`${root}/`))
  if (inside === undefined) return
  const hint = `stop what uses it, run \`umount ${inside}\`, and purge again`
  throw new SwarmError('FAILED_PRECONDITION', `${inside}: is still mounted; ${hint}`)
}
