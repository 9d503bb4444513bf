/** Opens the root directory of a running container, for `cp`, `export` and `commit`. */
import { open } from 'node:fs/promises'
import { basename } from 'node:path'
import { SwarmError, hasErrno } from '../base/errors.ts'
import { readMountTable } from '../host/mount-table.ts'
import type { Runtimes } from '../runtime/classes/runtimes.ts'
import type { IdMapping } from '../runtime/shared/id-mapping.ts'

/** A container's root directory, which stays accessible until it is disposed of. */
export interface OpenRoot extends AsyncDisposable {
  readonly path: string
  /** Set if the files have the owners of a user namespace. A stopped container's never do. */
  readonly mapping?: IdMapping | undefined
  /** The container's mount points, if they are visible under `path`. */
  readonly mountPoints?: readonly string[]
  /** @throws FAILED_PRECONDITION if files may have vanished because the container has exited */
  assertIntact?(): Promise<void>
}

/** @throws FAILED_PRECONDITION if the container has exited */
export async function openRunningRoot(
  runtimes: Runtimes,
  directory: string,
  withMounts: boolean,
): Promise<OpenRoot> {
  const copy = await runtimes.require(directory, 'copy')
  const path = await copy.root(directory, { withMounts })
  const mapping = await runtimes.idMappingOf(directory)
  const assertIntact = async (): Promise<void> => {
    await copy.root(directory, { withMounts: false })
  }
  try {
    return { ...(await pinRoot(path)), mapping, assertIntact }
  } catch (error) {
    if (!hasErrno(error, 'ENOENT', 'ESRCH', 'EINVAL')) throw error
    throw new SwarmError('FAILED_PRECONDITION', `container ${basename(directory)} is not running`)
  }
}

/** Keeps a process's root and mounts accessible after its exit. Other paths need no pinning. */
export async function pinRoot(path: string): Promise<OpenRoot> {
  const [, pid] = /^\/proc\/(\d+)\/root$/.exec(path) ?? []
  if (pid === undefined) return { path, [Symbol.asyncDispose]: () => Promise.resolve() }
  await using opened = new AsyncDisposableStack()
  opened.use(await open(`/proc/${pid}/ns/mnt`))
  const { fd } = opened.use(await open(path))
  const mountPoints = (await readMountTable(pid)).map(({ point }) => point)
  const handles = opened.move()
  return {
    path: `/proc/${process.pid}/fd/${fd}`,
    mountPoints,
    [Symbol.asyncDispose]: () => handles.disposeAsync(),
  }
}
