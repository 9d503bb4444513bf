/** Copies changing volumes between this release and 0.4.0, on request and within a pair. */
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { api, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import type { StatusReport } from '../../src/api/problems/status-report.ts'
import { seededRandom } from '../../src/base/random.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import {
  changeFiles,
  describeFiles,
} from '../../src/features/volume-copies/testing/random-trees.ts'
import { earlierRelease } from '../harness/releases.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const ROUNDS = 3
const oldRelease = earlierRelease('0.4.0')
const missing = 'need' in oldRelease ? oldRelease : firstMissing('root', 'mounts', 'busybox')

const pathOn = (daemon: Daemon, volume: string): string =>
  join(daemon.dataDirectory, 'volumes', volume)

/** Returns the name of the primary, once its standby is ready. */
function untilPaired(daemon: Daemon, formerPrimary?: string): Promise<string> {
  return until('a ready standby', async () => {
    const { Standbys } = (await api(daemon.socket, 'GET', '/skein/status')) as StatusReport
    const [pair] = Standbys ?? []
    return pair?.State === 'ready' && pair.Primary !== formerPrimary && pair.Primary
  })
}

testUnless(missing)('changes are copied to and from release 0.4.0', async (t) => {
  if ('need' in oldRelease) return
  await using swarm = new TestSwarm(2, 236, [{ program: oldRelease }])
  await swarm.start()
  await swarm.form(2)
  const [old, current] = [swarm.node(0), swarm.node(1)]
  const changes = { random: seededRandom(1), count: 20, outside: '/nonexistent' }

  for (const [from, to] of [
    [old, current],
    [current, old],
  ] as const) {
    const name = `from-${from.options.name}`
    await skeinOk(from, 'volume', 'create', name)
    for (let round = 0; round < ROUNDS; round++) {
      changeFiles(pathOn(from, name), changes)
      await skeinOk(
        to,
        'volume',
        'copy',
        name,
        '--from',
        from.options.name,
        '--to',
        to.options.name,
      )
      t.deepEqual(describeFiles(pathOn(to, name)), describeFiles(pathOn(from, name)))
    }
  }

  await swarm.loadImage()
  await skeinOk(
    old,
    ...['service', 'create', '--detach', '--name=db', '--stop-grace-period=0s'],
    ...['--label=skein.standby=on', '--label=skein.standby.copy-interval=1s'],
    ...['--mount=src=db,dst=/data', IMAGE, 'sleep', '3600'],
  )
  const followChanges = async (primary: Daemon, standby: Daemon): Promise<void> => {
    for (let round = 0; round < ROUNDS; round++) {
      changeFiles(pathOn(primary, 'db'), changes)
      const expected = describeFiles(pathOn(primary, 'db'))
      await until(`a copy on ${standby.options.name}`, () =>
        Promise.resolve(isDeepStrictEqual(describeFiles(pathOn(standby, 'db')), expected)),
      )
    }
  }
  const first = await untilPaired(old)
  const [primary, standby] = first === old.options.name ? [old, current] : [current, old]
  await followChanges(primary, standby)
  await skeinOk(standby, 'task', 'take-over', 'db')
  await untilPaired(old, first)
  await followChanges(standby, primary)
})
