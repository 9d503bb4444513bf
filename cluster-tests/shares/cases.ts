/**
 * Tests volumes on real NFS and CIFS servers. Tasks run as plain processes, because this kernel
 * lacks the nftables support that container networking needs.
 */
import { deepEqual, equal, match, rejects } from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdir, readFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { chooseExecutor } from '../../src/runtime/choose-executor.ts'
import type { Executor, TaskPlan } from '../../src/runtime/executor.ts'
import { makeRootfs } from '../../src/runtime/testing/rootfs.ts'
import { testPlan } from '../../src/runtime/testing/test-plans.ts'
import { VolumeMounter, mountsIn } from '../../src/volumes/volume-mount.ts'
import { VolumeStore } from '../../src/volumes/volume-store.ts'
import { createOptionsCipher } from '../../src/volumes/option-encryption.ts'
import { systemClock } from '../../src/base/clock.ts'
import { silentLogger } from '../../src/base/log.ts'
import { systemRandom } from '../../src/base/random.ts'
import { copyLayers } from '../../src/image/storage/layer-copy.ts'
import type { Case } from '../ipvs/case.ts'

/**
 * Both paths are on a tmpfs. The guest's other files are on an overlay, and overlays cannot be
 * stacked.
 */
const PATHS = { dataDirectory: '/run/data', rootfs: '/run/rootfs' }
const VOLUMES = `${PATHS.dataDirectory}/volumes`
/** Mount timeout for an unresponsive server. A guest is slow under load. */
const MOUNT_TIMEOUT_MS = 20_000
const SILENT_PORT = 20_490

const NFS_OPTIONS = { type: 'nfs', device: ':/site', o: 'addr=nas,nfsvers=4' }

const components = { clock: systemClock, random: systemRandom, log: silentLogger, copyLayers }

interface Fixture {
  readonly volumes: VolumeStore
  readonly executor: Executor
}

let shared: Promise<Fixture> | undefined

/** Returns the node that all cases share. */
function fixture(): Promise<Fixture> {
  shared ??= createFixture()
  return shared
}

async function createFixture(): Promise<Fixture> {
  const { dataDirectory, rootfs } = PATHS
  for (const path of [dataDirectory, rootfs]) await mkdir(path)
  await makeRootfs(rootfs)
  const mounter = new VolumeMounter(systemClock, MOUNT_TIMEOUT_MS)
  const executor = await chooseExecutor(components, {
    dataDirectory,
    kind: 'process',
    isolation: 'chroot',
    swarm: { nodeId: () => 'guest', addressPools: () => [] },
  })
  const seal = createOptionsCipher(components, dataDirectory)
  const volumes = await VolumeStore.open({ ...components, mounter, seal }, dataDirectory)
  return { executor, volumes }
}

function buildPlan(name: string, options: object, script = 'true'): Promise<TaskPlan> {
  const VolumeOptions = { NoCopy: true, DriverConfig: { Name: 'local', Options: { ...options } } }
  const mount = { Type: 'volume' as const, Source: name, Target: '/x', VolumeOptions }
  return testPlan(PATHS, { script, container: { Mounts: [mount] } })
}

/** Runs a task that reads one file from its volume and writes another. */
async function runTask(name: string, options: object): Promise<string> {
  const { volumes, executor } = await fixture()
  const { signal } = new AbortController()
  const plan = await buildPlan(name, options, 'cat /x/file; echo new >/x/new')
  await volumes.prepare(plan)
  await executor.prepare(plan, { signal })
  await executor.start(plan)
  const { exitCode } = await executor.wait(plan.directory, { signal })
  const output = await readFile(`${plan.directory}/stdout.log`, 'utf8')
  await executor.release(plan.directory)
  await volumes.release(plan.task.id)
  deepEqual([exitCode, await mountsIn(VOLUMES)], [0, []])
  return output
}

const nfsVolume: Case = {
  title: 'a task reads and writes a volume on an NFS server addressed by host name',
  run: async () => {
    equal(await runTask('site', NFS_OPTIONS), 'served\n')
    equal(await readFile('/srv/site/new', 'utf8'), 'new\n')
    equal(await runTask('site4', { type: 'nfs4', device: 'nas:/site' }), 'served\n')
  },
}

const cifsVolume: Case = {
  title: 'a task reads and writes a volume on a CIFS server, and errors do not reveal the password',
  run: async () => {
    const options = { type: 'cifs', device: '//nas/share' }
    equal(await runTask('share', { ...options, o: 'username=root,password=secret' }), 'shared\n')
    equal(await readFile('/srv/share/new', 'utf8'), 'new\n')
    const { volumes } = await fixture()
    const wrong = await buildPlan('wrong', { ...options, o: 'username=root,password=guessed' })
    await rejects(volumes.prepare(wrong), (error: Error) => {
      match(error.message, /^volume "wrong": cifs \/\/nas\/share: .*[Pp]ermission denied/)
      return !error.message.includes('guessed')
    })
  },
}

const unresponsiveServer: Case = {
  title: 'an unresponsive server times out its own task without blocking others',
  run: async () => {
    const { volumes } = await fixture()
    const server = createServer(() => {}).listen(SILENT_PORT, '127.0.0.1')
    const o = `addr=127.0.0.1,nfsvers=4,port=${SILENT_PORT}`
    const stuck = volumes.prepare(await buildPlan('stuck', { type: 'nfs', device: ':/x', o }))
    let isStuck = true
    const timedOut = (async () => {
      await rejects(stuck, { code: 'RUNTIME_FAILED', message: /no answer within/ })
      isStuck = false
    })()
    const other = await buildPlan('site', NFS_OPTIONS)
    await volumes.prepare(other)
    equal(isStuck, true)
    await volumes.release(other.task.id)
    await timedOut
    server.close()
  },
}

const dyingServer: Case = {
  title: 'a server that dies while mounted blocks neither the next task nor clean-up',
  run: async () => {
    const { volumes } = await fixture()
    const first = await buildPlan('site', NFS_OPTIONS)
    await volumes.prepare(first)
    execFileSync('rpc.nfsd', ['0'])
    const second = await buildPlan('site', NFS_OPTIONS)
    await rejects(volumes.prepare(second), { message: /no answer within/ })
    for (const { task } of [first, second]) await volumes.release(task.id)
    deepEqual(await mountsIn(VOLUMES), [])
    equal(
      (await volumes.list()).some(({ name }) => name === 'site'),
      true,
    )
  },
}

/** The order matters, because the last case stops the NFS server. */
export const SHARE_CASES: readonly Case[] = [nfsVolume, cifsVolume, unresponsiveServer, dyingServer]
