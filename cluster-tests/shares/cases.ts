/**
 * Volumes on a real NFS server and a real CIFS server. Tasks are processes here: the kernel has no
 * nftables, which containers need for their network.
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

/** In memory: the guest's other files are on an overlay, which cannot have another on top. */
const PLACE = { dataDirectory: '/run/data', rootfs: '/run/rootfs' }
const VOLUMES = `${PLACE.dataDirectory}/volumes`
/** Of a server that does not answer; a guest under load is slow. */
const PATIENCE_MS = 20_000
const SILENT_PORT = 20_490

const ON_NFS = { type: 'nfs', device: ':/site', o: 'addr=nas,nfsvers=4' }

const components = { clock: systemClock, random: systemRandom, log: silentLogger, copyLayers }

interface Scene {
  readonly volumes: VolumeStore
  readonly executor: Executor
}

let made: Promise<Scene> | undefined

/** One node for all cases. */
function scene(): Promise<Scene> {
  made ??= makeScene()
  return made
}

async function makeScene(): Promise<Scene> {
  const { dataDirectory, rootfs } = PLACE
  for (const path of [dataDirectory, rootfs]) await mkdir(path)
  await makeRootfs(rootfs)
  const mounter = new VolumeMounter(systemClock, PATIENCE_MS)
  const executor = await chooseExecutor(components, {
    dataDirectory,
    wanted: 'process',
    isolation: 'chroot',
    swarm: { nodeId: () => 'guest', addressPools: () => [] },
  })
  const seal = createOptionsCipher(components, dataDirectory)
  const volumes = await VolumeStore.open({ ...components, mounter, seal }, dataDirectory)
  return { executor, volumes }
}

function planOf(name: string, options: object, script = 'true'): Promise<TaskPlan> {
  const VolumeOptions = { NoCopy: true, DriverConfig: { Name: 'local', Options: { ...options } } }
  const mount = { Type: 'volume' as const, Source: name, Target: '/x', VolumeOptions }
  return testPlan(PLACE, { script, container: { Mounts: [mount] } })
}

/** A whole task that reads a file of its volume and writes another. */
async function runTask(name: string, options: object): Promise<string> {
  const { volumes, executor } = await scene()
  const { signal } = new AbortController()
  const plan = await planOf(name, options, 'cat /x/file; echo new >/x/new')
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

const onNfs: Case = {
  title: 'a task reads and writes a volume on an NFS server, which is named by its host name',
  run: async () => {
    equal(await runTask('site', ON_NFS), 'served\n')
    equal(await readFile('/srv/site/new', 'utf8'), 'new\n')
    equal(await runTask('site4', { type: 'nfs4', device: 'nas:/site' }), 'served\n')
  },
}

const onCifs: Case = {
  title: 'a task reads and writes a volume on a CIFS server; a wrong password is not shown',
  run: async () => {
    const options = { type: 'cifs', device: '//nas/share' }
    equal(await runTask('share', { ...options, o: 'username=root,password=secret' }), 'shared\n')
    equal(await readFile('/srv/share/new', 'utf8'), 'new\n')
    const { volumes } = await scene()
    const wrong = await planOf('wrong', { ...options, o: 'username=root,password=guessed' })
    await rejects(volumes.prepare(wrong), (error: Error) => {
      match(error.message, /^volume "wrong": cifs \/\/nas\/share: .*[Pp]ermission denied/)
      return !error.message.includes('guessed')
    })
  },
}

const silent: Case = {
  title: 'a server that accepts and says nothing fails its task in time, and holds up no other',
  run: async () => {
    const { volumes } = await scene()
    const server = createServer(() => {}).listen(SILENT_PORT, '127.0.0.1')
    const o = `addr=127.0.0.1,nfsvers=4,port=${SILENT_PORT}`
    const stuck = volumes.prepare(await planOf('stuck', { type: 'nfs', device: ':/x', o }))
    let isStuck = true
    const late = (async () => {
      await rejects(stuck, { code: 'RUNTIME_FAILED', message: /no answer within/ })
      isStuck = false
    })()
    const other = await planOf('site', ON_NFS)
    await volumes.prepare(other)
    equal(isStuck, true)
    await volumes.release(other.task.id)
    await late
    server.close()
  },
}

const dying: Case = {
  title: 'a server that dies under a container neither blocks the next one nor the end of both',
  run: async () => {
    const { volumes } = await scene()
    const first = await planOf('site', ON_NFS)
    await volumes.prepare(first)
    execFileSync('rpc.nfsd', ['0'])
    const second = await planOf('site', ON_NFS)
    await rejects(volumes.prepare(second), { message: /no answer within/ })
    for (const { task } of [first, second]) await volumes.release(task.id)
    deepEqual(await mountsIn(VOLUMES), [])
    equal(
      (await volumes.list()).some(({ name }) => name === 'site'),
      true,
    )
  },
}

/** The last one ends the NFS server. */
export const SHARE_CASES: readonly Case[] = [onNfs, onCifs, silent, dying]
