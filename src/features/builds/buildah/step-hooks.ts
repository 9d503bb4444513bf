/**
 * Puts the process and the mounts of a RUN step in place, and removes the mount points afterwards.
 *
 * After a step, Buildah deletes the target of each mount, with whatever the image had there, but
 * leaves the parent directories that were created for it. A Dockerfile cannot prevent both, so
 * Buildah is given placeholders, and the real targets go into the OCI spec that it has written.
 * So do the user, the working directory and the environment. That includes the proxy settings,
 * which must not be recorded in the cache.
 */
import { existsSync } from 'node:fs'
import { chmod, lchown, mkdir, readFile, rmdir, unlink, writeFile } from 'node:fs/promises'
import { join, posix } from 'node:path'
import { assert } from '../../../base/assert.ts'
import { SwarmError, ignoreErrno, isSwarmError } from '../../../base/errors.ts'
import { findInRoot, ignoreUnresolved } from '../../../host/files/rooted-files.ts'
import { runTool } from '../../../host/run-command.ts'
import { readUserFiles, resolveUser } from '../../../runtime/shared/user.ts'
import { findFile, removeExcluded } from '../build-context.ts'
import { cacheKeyIn } from '../dockerfile/cache-keys.ts'
import type { NamedDirectory, PlannedMount, PlannedProcess } from '../dockerfile/step-files.ts'
import { splitAssignment } from '../dockerfile/variables.ts'
import type { RuntimeCall, RuntimeHooks } from './runtime-hooks.ts'

/** Copying a large context on an SD card takes minutes. */
const COPY_TIMEOUT_MS = 3_600_000
/** BuildKit leaves these mount points in the image. */
const KERNEL_MOUNTS = /^\/(?:dev|proc|sys)(?:\/|$)/
/** Debian 12's crun sets the sticky bit on the directories that it creates for mounts. */
const CRUN_DIRECTORY_MODE = 0o1755
const HOST_PROGRAMS = ['/usr', '/bin', '/lib', '/lib64']

interface SpecMount {
  readonly destination: string
  readonly type?: string
  readonly source: string
  readonly options?: readonly string[]
}

interface SpecProcess {
  readonly args: readonly string[]
  readonly env: readonly string[]
  readonly cwd: string
  readonly user: object
  readonly capabilities: { readonly bounding: readonly string[] }
}

interface Spec {
  readonly process: SpecProcess
  readonly root: { readonly path: string }
  readonly mounts: readonly SpecMount[]
}

interface HookOptions {
  readonly planned: ReadonlyMap<string, PlannedMount>
  readonly processes: ReadonlyMap<string, PlannedProcess>
  readonly directories: Readonly<Record<NamedDirectory, string>>
  readonly proxies: readonly string[]
  readonly signal: AbortSignal
}

export class StepHooks implements RuntimeHooks {
  readonly #options: HookOptions
  /** The paths that the runtime creates for the mounts of the current step, children first. */
  #mountPoints: readonly string[] = []

  constructor(options: HookOptions) {
    this.#options = options
  }

  /** @throws RUNTIME_FAILED if the user or the source of a mount does not exist */
  async beforeCreate(call: RuntimeCall): Promise<void> {
    const spec = await readSpec(call)
    const { planned } = this.#options
    const [exclusion] = spec.mounts.flatMap(
      (each) => planned.get(each.destination)?.exclusion ?? [],
    )
    if (exclusion !== undefined) {
      this.#mountPoints = []
      await removeExcluded(call.root + spec.root.path, exclusion)
      return await skipStep(spec, call)
    }
    const mounts: SpecMount[] = []
    for (const mount of spec.mounts) {
      // This file is Buildah's own, and its mount point would stop a step from replacing /run.
      if (mount.destination !== '/run/.containerenv') mounts.push(await this.#replace(mount, call))
    }
    mounts.sort((a, b) => withParents(a.destination).length - withParents(b.destination).length)
    const image = { directory: call.root + spec.root.path }
    const process = await this.#prepareProcess(spec.process, image.directory).catch(
      (cause: unknown) => {
        throw isSwarmError(cause)
          ? new SwarmError('RUNTIME_FAILED', cause.message, { cause })
          : cause
      },
    )
    await writeFile(join(call.bundle, 'config.json'), JSON.stringify({ ...spec, process, mounts }))
    const missing: string[] = []
    for (const path of new Set(mounts.flatMap(({ destination }) => withParents(destination)))) {
      if ((await findFile(image, path)) === undefined) missing.push(path)
    }
    this.#mountPoints = missing.toReversed()
  }

  async afterDelete(call: RuntimeCall): Promise<void> {
    const root = call.root + (await readSpec(call)).root.path
    for (const path of this.#mountPoints) {
      await using found = await findInRoot(root, path, { followsLast: true }).catch(
        ignoreUnresolved,
      )
      if (found?.stats === undefined) continue
      const address = found.directory.at(found.name)
      if ((found.stats.mode & 0o7777) === CRUN_DIRECTORY_MODE) await chmod(address, 0o755)
      if (KERNEL_MOUNTS.test(path)) continue
      if (found.stats.isDirectory()) await rmdir(address).catch(ignoreErrno('ENOTEMPTY'))
      else if (found.stats.size === 0) await unlink(address)
    }
  }

  /** Returns the step's process. Like BuildKit, creates its working directory if it is missing. */
  async #prepareProcess(given: SpecProcess, root: string): Promise<SpecProcess> {
    const planned = this.#options.processes.get(cacheKeyIn(given.args[0] ?? '') ?? '')
    assert(planned !== undefined, 'every RUN step has been planned')
    const { args, variables, directory: cwd } = planned
    const query = { ...(await readUserFiles(root)), user: planned.user, groups: [] }
    const { home, ...user } = resolveUser({ ...query, defaultHome: '/' })
    await using _ = await findInRoot(root, `${cwd}/.`, {
      followsLast: true,
      async onCreate({ directory, name }) {
        await directory.chmod(name, 0o755)
        await lchown(directory.at(name), user.uid, user.gid)
      },
    })
    const assignments = [...given.env, `HOME=${home}`, ...variables, ...this.#options.proxies]
    const env = [...new Map(assignments.map((text) => [splitAssignment(text)[0], text])).values()]
    const { bounding } = given.capabilities
    const capabilities = user.uid === 0 ? given.capabilities : { bounding }
    return { ...given, args, env, cwd, user: { ...given.user, ...user }, capabilities }
  }

  async #replace(mount: SpecMount, { root, bundle }: RuntimeCall): Promise<SpecMount> {
    const { planned, directories, signal } = this.#options
    const wanted = planned.get(mount.destination)
    if (wanted === undefined) return mount
    const { target: destination, isWritable, bind } = wanted
    const access = isWritable ? 'rw' : 'ro'
    if (bind === undefined) {
      const others = (mount.options ?? []).filter((name) => !['rw', 'tmpcopyup'].includes(name))
      return { ...mount, destination, options: [...others, access] }
    }
    const directory = bind.directory === undefined ? mount.source : directories[bind.directory]
    const path = await findFile({ directory: root + directory }, bind.path)
    if (path === undefined) {
      throw new SwarmError('RUNTIME_FAILED', `cannot mount "${bind.path}": no such file`)
    }
    const original = join(directory, path)
    // Writes must not reach later steps, so they go to a copy that is removed with the bundle.
    const source = isWritable ? join(bundle, mount.destination) : original
    if (isWritable) {
      await runTool(['cp', '-a', root + original, source], { signal, timeoutMs: COPY_TIMEOUT_MS })
    }
    return { destination, type: 'bind', source, options: ['rbind', 'rprivate', access] }
  }
}

/** Buildah needs a process, but the image may have no programs, so the host's `true` runs alone. */
async function skipStep(spec: Spec, { bundle }: RuntimeCall): Promise<void> {
  const root = { path: join(bundle, 'empty') }
  await mkdir(root.path)
  const binds = HOST_PROGRAMS.filter((path) => existsSync(path)).map((path) => {
    return { destination: path, type: 'bind', source: path, options: ['bind', 'ro'] }
  })
  const kernel = spec.mounts.filter(({ destination }) => KERNEL_MOUNTS.test(destination))
  const process = { ...spec.process, env: ['PATH=/usr/bin:/bin'], selinuxLabel: undefined }
  const config = { ...spec, root, process, mounts: [...kernel, ...binds] }
  await writeFile(join(bundle, 'config.json'), JSON.stringify(config))
}

async function readSpec({ bundle }: RuntimeCall): Promise<Spec> {
  return JSON.parse(await readFile(join(bundle, 'config.json'), 'utf8')) as Spec
}

/** Returns `/a` and `/a/b` for `/a/b`. */
function withParents(path: string): string[] {
  return path === '/' ? [] : [...withParents(posix.dirname(path)), path]
}
