/** Sets up a node's runtimes as `--add-runtime` does, for tests without a daemon. */
import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { firstMissing, type MissingPrerequisite } from '../../base/testing/needs.ts'
import { parseRuntimeFlags } from '../classes/runtime-definition.ts'
import type { ExecutorFixture } from './executor-conformance.ts'
import { chooseTestExecutor, missingContainerSupport, runtimesOf } from './executors.ts'
import { makeRootfs } from './rootfs.ts'

export interface RuntimeBench extends AsyncDisposable {
  readonly dataDirectory: string
  /** Why this machine cannot run containers. */
  readonly missing: MissingPrerequisite | undefined
  /** Registers a runtime and runs its test task. @throws UNAVAILABLE if it does not work */
  register(name: string, command: string): Promise<ExecutorFixture>
}

export async function openRuntimeBench(): Promise<RuntimeBench> {
  const resources = new AsyncDisposableStack()
  const dataDirectory = await mkdtemp(join(tmpdir(), 'skein-registered-'))
  resources.defer(() => rm(dataDirectory, { recursive: true, force: true }))
  const rootfs = join(dataDirectory, 'rootfs')
  const builtin = await chooseTestExecutor({ dataDirectory })
  resources.defer(() => builtin.dispose())
  const missing = firstMissing('busybox') ?? missingContainerSupport(builtin)
  if (missing === undefined) await mkdir(rootfs).then(() => makeRootfs(rootfs))
  const runtimesFor = (name: string, command: string): ReturnType<typeof runtimesOf> => {
    const flags = { added: [`${name}=${command}`], defaultName: name, address: undefined }
    return resources.use(runtimesOf(builtin, dataDirectory, parseRuntimeFlags(flags)))
  }
  const registered = new Map<string, ReturnType<typeof runtimesOf>>()
  return {
    dataDirectory,
    missing,
    async register(name, command) {
      const runtimes = registered.get(name) ?? runtimesFor(name, command)
      registered.set(name, runtimes)
      return { executor: await runtimes.select({}), dataDirectory, rootfs }
    },
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  }
}
