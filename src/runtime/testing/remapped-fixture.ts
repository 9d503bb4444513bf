/** An executor that runs every task in a user namespace. */
import { spawnSync } from 'node:child_process'
import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { assert, at } from '../../base/assert.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { firstMissing, type MissingPrerequisite } from '../../base/testing/needs.ts'
import { isKernelAtLeast } from '../../host/kernel-version.ts'
import { BridgeTaskNetworks } from '../bridge-task-networks.ts'
import type { Executor } from '../executor.ts'
import {
  RUNTIME_CANDIDATES,
  candidateLabel,
  probeRuntimes,
  type RuntimeCandidate,
} from '../oci/probe.ts'
import type { IdMapping } from '../shared/id-mapping.ts'
import type { ExecutorFixture } from './executor-conformance.ts'
import { COMPONENTS } from './executors.ts'
import { makeRootfs } from './rootfs.ts'

/** The host IDs of the container's root. They differ, so that a test notices a mix-up. */
export const HOST_UID = 1_900_000_000
export const HOST_GID = 1_910_000_000

const MAPPING: IdMapping = {
  uids: [{ containerID: 0, hostID: HOST_UID, size: 65_536 }],
  gids: [{ containerID: 0, hostID: HOST_GID, size: 65_536 }],
}

interface RemappedFixture extends AsyncDisposable {
  readonly missing: MissingPrerequisite | undefined
  readonly dataDirectory: string
  readonly nodeId: string
  readonly fixture: () => ExecutorFixture
  /** Returns the same executor without remapping. */
  readonly plain: () => ExecutorFixture
}

/** Returns why this host cannot remap containers, if it cannot. */
export function missingUserNamespaces(): MissingPrerequisite | undefined {
  const works = isKernelAtLeast(5, 19) && spawnSync('unshare', ['--user', 'true']).status === 0
  const missing = { need: 'userns', reason: 'no user namespaces, or Linux is older than 5.19' }
  return firstMissing('root', 'busybox', 'overlays') ?? (works ? undefined : missing)
}

export function withRemapping(executor: Executor): Executor {
  const prepare: Executor['prepare'] = (plan, options) =>
    executor.prepare({ ...plan, idMapping: MAPPING }, options)
  return new Proxy(executor, {
    get(target, name: keyof Executor) {
      const value = name === 'prepare' ? prepare : target[name]
      return typeof value === 'function' ? value.bind(target) : value
    },
  })
}

/** Uses the first of `candidates` that works. */
export async function openRemappedFixture(
  candidates: readonly RuntimeCandidate[] = RUNTIME_CANDIDATES,
): Promise<RemappedFixture> {
  const dataDirectory = await mkdtemp(join(tmpdir(), 'skein-userns-'))
  const rootfs = join(dataDirectory, 'rootfs')
  const nodeId = newIdentifier(COMPONENTS.random)
  const swarm = { nodeId: () => nodeId, addressPools: () => ['10.213.0.0/16'] }
  const network = new BridgeTaskNetworks(COMPONENTS, swarm)
  const { executor, rejections } = await probeRuntimes(
    { ...COMPONENTS, network },
    { dataDirectory, candidates },
  )
  const need = candidates.length === 1 ? candidateLabel(at(candidates, 0)) : 'containers'
  const noRuntime = { need, reason: rejections.join('; ') }
  const missing = executor === undefined ? noRuntime : missingUserNamespaces()
  if (missing === undefined) await mkdir(rootfs).then(() => makeRootfs(rootfs))
  const plain = (): ExecutorFixture => {
    assert(executor !== undefined, 'no runtime works on this host')
    return { executor, dataDirectory, rootfs }
  }
  return {
    missing,
    dataDirectory,
    nodeId,
    plain,
    fixture: () => ({ ...plain(), executor: withRemapping(plain().executor) }),
    async [Symbol.asyncDispose]() {
      await executor?.dispose()
      await rm(dataDirectory, { recursive: true, force: true })
    },
  }
}
