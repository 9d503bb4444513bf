/**
 * Implements `skein daemon --purge`, which kills the daemon that owns a data directory and removes
 * everything it left on this machine: containers, mounts, interfaces, the firewall table and the
 * directory itself. Use it after trying Skein out, or on a node whose stored data is beyond repair.
 */
import { existsSync, statSync } from 'node:fs'
import { mkdir, readFile, readdir, realpath, rmdir } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { chooseExecutor } from '../runtime/choose-executor.ts'
import { SwarmError, ignoreCode, ignoreErrno } from '../base/errors.ts'
import type { Runtimes } from '../runtime/classes/runtimes.ts'
import { withBuiltin } from '../runtime/open-runtimes.ts'
import { VolumeStore } from '../volumes/volume-store.ts'
import { delay, type Clock } from '../base/clock.ts'
import { copyLayers } from '../image/storage/layer-copy.ts'
import { loadNative } from '../host/addon.ts'
import { readMembership } from '../cluster/membership-file.ts'
import { LOCK_FILE, lockDataDirectory, lockHolder } from './data-directory/data-lock.ts'
import { unlinkDockerSocket } from './system/docker-socket.ts'
import { HostKernel } from '../node/network/host-kernel.ts'
import { stopKeeper } from '../host/keeper/keeper.ts'
import { purgeLocalNetworks } from '../node/network/local-networks.ts'
import { LatestMembership } from '../node/latest-membership.ts'
import { createOptionsCipher } from '../volumes/option-encryption.ts'
import type { BaseComponents } from '../base/components.ts'
import { removeTree } from '../host/files/tree-removal.ts'

/** How long to wait for the daemon to exit after SIGKILL. Freeing its memory can take a while. */
const KILL_TIMEOUT_MS = 30_000

const POLL_MS = 20

/** Every release creates `images/ingest`. Removing the Debian package creates `for-purge`. */
const DATA_DIRECTORY_SIGNS = [
  'images/ingest',
  'networks/containers',
  'swarm/membership.json',
  'for-purge',
]

interface Components extends BaseComponents {
  /** Each one removes the resources of an optional feature. */
  readonly hooks: readonly ((dataDirectory: string, clock: Clock) => Promise<void>)[]
}

/** Identifies the daemon to purge. */
interface PurgeOptions {
  readonly dataDirectory: string
  readonly listenAddress: string
  readonly socketPath: string
}

/** Removes the daemon's state and all its traces. @throws FAILED_PRECONDITION, RUNTIME_FAILED */
export async function purgeNode(components: Components, options: PurgeOptions): Promise<void> {
  const { dataDirectory } = options
  await assertDataDirectory(dataDirectory)
  await killDaemon(components.clock, dataDirectory)
  await stopKeeper(dataDirectory)
  // The lock is deleted last, so that the directory is recognised if the purge has to be repeated.
  await lockDataDirectory(dataDirectory)
  const { removeShutdownUnit } = await import('./system/shutdown-unit.ts')
  await removeShutdownUnit(dataDirectory)
  await removeHostResources(components, options)
  await assertNothingMounted(dataDirectory)
  await removeDataDirectory(dataDirectory)
  await unlinkDockerSocket(options.socketPath)
}

/** Keeps a mistyped `--data-dir` from deleting other files. @throws FAILED_PRECONDITION */
export async function assertDataDirectory(path: string): Promise<void> {
  if (DATA_DIRECTORY_SIGNS.some((sign) => existsSync(join(path, sign)))) return
  const stats = statSync(path, { throwIfNoEntry: false })
  if (stats === undefined) return
  if (stats.isDirectory()) {
    const names = await readdir(path)
    if (names.includes(LOCK_FILE) || names.every((name) => name === 'lost+found')) return
  }
  const problem = `${path} does not look like a Skein data directory, so nothing was deleted`
  throw new SwarmError('FAILED_PRECONDITION', `${problem}; check --data-dir or SKEIN_DATA_DIR`)
}

async function removeHostResources(components: Components, options: PurgeOptions): Promise<void> {
  const { dataDirectory } = options
  let nodeId = await readNodeId(join(dataDirectory, 'swarm'))
  const swarm = { nodeId: () => nodeId, addressPools: () => [] }
  // No executor works on a full disk, so first delete the data that no container depends on.
  for (const name of ['swarm', 'images/blobs']) await removeTree(join(dataDirectory, name))
  await using kernel = await HostKernel.probe({ ...components, swarm }, options)
  // Fall back to the node ID recorded with the host settings if the membership file is damaged,
  // or an earlier purge was interrupted.
  if (nodeId === '') nodeId = (await kernel.claimedNodeId()) ?? ''
  const executorComponents = { ...components, networks: kernel.taskNetworks, copyLayers }
  const choice = { dataDirectory, swarm, isolation: 'chroot' } as const
  const executor = await chooseExecutor(executorComponents, choice)
  await using runtimes = withBuiltin(executorComponents, choice, () => executor)
  await runtimes.removeProbes()
  // Detach the tasks' networks directly instead of relying on the executor, because the container
  // runtime may have been uninstalled.
  for (const directory of await directoriesIn(dataDirectory, 'tasks')) {
    await kernel.taskNetworks.detach(basename(directory))
  }
  await removeTasks(runtimes, dataDirectory, ['containers', 'tasks'])
  // No volume is in use any more, so opening the volume store unmounts them all.
  const seal = createOptionsCipher(components, dataDirectory)
  await VolumeStore.open({ ...components, seal }, dataDirectory)
  const membership = new LatestMembership()
  const native = loadNative()
  await purgeLocalNetworks({ ...components, native, kernel, membership }, dataDirectory)
  await kernel.leave()
  for (const hook of components.hooks) await hook(dataDirectory, components.clock)
}

/** Removes the directory. A mount point or symlink is only emptied, as its owner may reuse it. */
export async function removeDataDirectory(path: string): Promise<void> {
  const names = (await readdir(path)).filter((name) => name !== LOCK_FILE)
  for (const name of [...names, LOCK_FILE]) await removeTree(join(path, name))
  await rmdir(path).catch(ignoreErrno('EBUSY', 'ENOTDIR'))
}

/**
 * Removes all tasks, whatever their recorded state, and the resources they shared. To purge the
 * whole node, add `containers` to `kinds`, which also removes standalone containers.
 * @throws RUNTIME_FAILED
 */
export async function removeTasks(
  runtimes: Runtimes,
  dataDirectory: string,
  kinds: readonly ('containers' | 'tasks')[] = ['tasks'],
): Promise<void> {
  const directories = await Promise.all(kinds.map((kind) => directoriesIn(dataDirectory, kind)))
  for (const directory of directories.flat()) {
    await runtimes.remove(directory)
    await removeTree(directory)
  }
  await runtimes.builtin.dispose()
}

/**
 * Reads the node ID. Returns an empty string if the membership file is unreadable, which may be the
 * reason for the purge.
 */
async function readNodeId(swarmDirectory: string): Promise<string> {
  const unreadable = ignoreCode('STORAGE_CORRUPT', 'NEWER_FORMAT')
  return (await readMembership(swarmDirectory).catch(unreadable))?.nodeId ?? ''
}

async function killDaemon(clock: Clock, dataDirectory: string): Promise<void> {
  const holder = await lockHolder(dataDirectory)
  if (holder === undefined) return
  process.kill(holder.pid, 'SIGKILL')
  const deadline = clock.monotonicMs() + KILL_TIMEOUT_MS
  while (clock.monotonicMs() < deadline) {
    if ((await lockHolder(dataDirectory)) === undefined) return
    await delay(clock, POLL_MS)
  }
  const message = `data directory ${dataDirectory}: process ${holder.pid} could not be stopped`
  throw new SwarmError('FAILED_PRECONDITION', message)
}

/** Lists every entry of the `kind` subdirectory, including any that the agent could not read. */
async function directoriesIn(dataDirectory: string, kind: string): Promise<string[]> {
  const parent = join(dataDirectory, kind)
  await mkdir(parent, { recursive: true })
  return (await readdir(parent)).map((name) => join(parent, name))
}

/**
 * Checks that nothing is mounted under the data directory. Removing a directory that contains a
 * mount would delete the mounted files too.
 */
async function assertNothingMounted(dataDirectory: string): Promise<void> {
  const root = await realpath(dataDirectory)
  const mounts = await readFile('/proc/self/mounts', 'utf8')
  const mountPoint = mounts
    .split('\n')
    .map((line) => line.split(' ')[1] ?? '')
    .find((path) => path.startsWith(`${root}/`))
  if (mountPoint === undefined) return
  const hint = `stop any process that is using it, run \`umount ${mountPoint}\`, and purge again`
  throw new SwarmError('FAILED_PRECONDITION', `${mountPoint}: still mounted; ${hint}`)
}
