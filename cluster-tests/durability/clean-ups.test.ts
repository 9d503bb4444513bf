/** Checks that trees which are hard or impossible to remove hold nothing else up. */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { skein, until } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { nestDirectories } from '../../src/host/files/testing/deep-tree.ts'
import { mountsIn } from '../../src/volumes/volume-mount.ts'
import { IMAGE } from '../harness/swarm.ts'
import { VolumeSwarm } from '../harness/volume-swarm.ts'

const cleanUpTest = testRequiring('root', 'mounts').serial
const DEEP = { depth: 300, nameLength: 200 }

cleanUpTest('a deep tree is removed, and a busy mount is reported and retried', async (t) => {
  await using swarm = new VolumeSwarm(226, [], 1)
  await swarm.prepare()
  const daemon = swarm.node(0)
  const pathTo = (path: string): string => join(daemon.dataDirectory, path)
  const foreign = join(swarm.directory, 'foreign')
  mkdirSync(foreign)
  writeFileSync(join(foreign, 'file'), '')
  const mountIn = (path: string): void => {
    mkdirSync(pathTo(`${path}/busy`), { recursive: true })
    execFileSync('mount', ['--bind', foreign, pathTo(`${path}/busy`)])
  }
  const unmountAll = async (): Promise<void> => {
    for (const path of await mountsIn(daemon.dataDirectory))
      if (path.endsWith('/busy')) execFileSync('umount', [path])
  }
  await using cleanUp = new AsyncDisposableStack()
  cleanUp.defer(unmountAll)

  await swarm.ok('volume', 'create', 'deep')
  await nestDirectories(pathTo('volumes/deep/tree'), DEEP)
  t.regex(await swarm.ok('system', 'df', '-v'), /^deep /m)
  await swarm.ok('volume', 'rm', 'deep')
  t.deepEqual(readdirSync(pathTo('volumes/.removed')), [])

  await swarm.ok('service', 'create', '--name', 'web', IMAGE)
  const task = `tasks/${at(await swarm.runningIds(), 0)}`
  mountIn(`${task}/upper`)
  await swarm.ok('service', 'rm', 'web')
  await until('the task to be deleted', () => !existsSync(pathTo(task)))
  await swarm.untilOutput(/a clean-up keeps failing: cannot remove \S+\/busy: EBUSY/, 'status')

  await daemon.kill()
  const parents = [
    'volumes/.removed',
    'images/ingest',
    'images/layers',
    'probe',
    'tasks',
    'containers',
  ]
  for (const path of ['volumes/.restored/other', ...parents.map((parent) => `${parent}/old`)]) {
    mountIn(path)
    await nestDirectories(pathTo(`${path}/tree`), { depth: 21, nameLength: 200 })
  }
  await daemon.start()
  await swarm.untilOutput(/a clean-up keeps failing/, 'status')
  await swarm.ok('run', '--rm', '--network', 'none', '--volume', 'old:/data', IMAGE, 'true')
  await swarm.ok('volume', 'rm', 'old')

  await unmountAll()
  await until(
    'the problem to end',
    async () => {
      return !(await skein(daemon, 'status')).stdout.includes('clean-up')
    },
    90_000,
  )
  t.deepEqual(readdirSync(pathTo('trash')), [])
  t.false(existsSync(pathTo('images/ingest/old')))
  t.deepEqual(readdirSync(foreign), ['file'])
})
