/** Upgrades a 0.3.0 swarm that has volumes, a scheduled copy and the leftover of a move. */
import { existsSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { earlierRelease } from '../harness/releases.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const oldRelease = earlierRelease('0.3.0')
const upgradeTest = testUnless('need' in oldRelease ? oldRelease : firstMissing('root', 'mounts'))

interface VolumeStatus {
  readonly ID?: string
  readonly Generation?: number
  readonly CopyOfNode?: string
}

function pathOf(daemon: Daemon, file: string): string {
  return join(daemon.dataDirectory, 'volumes', file)
}

function untilContent(daemon: Daemon, volume: string, content: string): Promise<unknown> {
  const path = pathOf(daemon, `${volume}/file`)
  return until(`${path} to hold "${content}"`, () =>
    Promise.resolve(existsSync(path) && readFileSync(path, 'utf8') === content),
  )
}

async function statusOf(daemon: Daemon, volume: string): Promise<VolumeStatus> {
  const json = await api(daemon.socket, 'GET', `/volumes/${volume}`)
  return (json as { Status?: VolumeStatus }).Status ?? {}
}

upgradeTest('volumes and their copies survive an upgrade from 0.3.0', async (t) => {
  if ('need' in oldRelease) return
  await using swarm = new TestSwarm(2, 197, [{ program: oldRelease }, { program: oldRelease }])
  const [n1, n2] = [swarm.node(0), swarm.node(1)]
  await swarm.start()
  await swarm.form(1)
  await swarm.tolerateSlowStarts()
  await swarm.loadImage()
  const create = (name: string, ...flags: string[]): Promise<string> =>
    skeinOk(
      ...([
        n1,
        'service',
        'create',
        '--detach',
        '--name',
        name,
        '--stop-grace-period',
        '0s',
      ] as const),
      ...['--mount', `src=${name},dst=/data`, ...flags, IMAGE],
    )
  const move = async (from: string, to: string): Promise<void> => {
    const flags = [
      `--constraint-rm=node.hostname==${from}`,
      `--constraint-add=node.hostname==${to}`,
    ]
    await skeinOk(n1, 'service', 'update', '--detach', ...flags, 'moved')
  }
  await create('db', '--label=skein.volumes=pin', '--label=skein.volumes.copy=*/2 * * * * *')
  const [task] = await swarm.untilRunning(n1, 1)
  const isOnFirst = existsSync(pathOf(n1, `.users/${task?.ID}`))
  const [source, spare] = isOnFirst ? [n1, n2] : [n2, n1]
  const writeAndCopy = async (content: string): Promise<void> => {
    writeFileSync(pathOf(source, 'db/file'), content)
    await untilContent(spare, 'db', content)
  }
  await create('moved', '--label=skein.volumes=move', '--constraint=node.hostname==n2')
  await skeinOk(n1, 'volume', 'create', 'emptied')
  await swarm.untilRunning(n1, 2)
  writeFileSync(pathOf(n2, 'moved/file'), 'before the move')
  writeFileSync(pathOf(n1, 'emptied/file'), 'precious')
  await move('n2', 'n1')
  const copyEmptied = ['volume', 'copy', 'emptied', '--from', 'n1', '--to', 'n2']
  await skeinOk(n1, ...copyEmptied)
  await writeAndCopy('under 0.3.0')
  await until('the move to end', async () => {
    const isLeft = (await statusOf(n2, 'moved')).CopyOfNode !== undefined
    return isLeft && (await statusOf(n1, 'moved')).CopyOfNode === undefined
  })
  await swarm.untilRunning(n1, 2)
  rmSync(pathOf(n1, 'emptied/file'))
  writeFileSync(pathOf(n1, 'emptied/file'), 'initialised')

  await n2.upgrade()
  await writeAndCopy('between mixed releases')
  t.is((await statusOf(n2, 'db')).ID, undefined)
  await n2.restart(oldRelease)
  await writeAndCopy('after a rollback')

  await Promise.all([n1.upgrade(), n2.upgrade()])
  for (const volume of ['db', 'moved']) {
    await until(`both nodes to have the same ID for ${volume}`, async () => {
      const [first, second] = [await statusOf(n1, volume), await statusOf(n2, volume)]
      return first.ID !== undefined && first.ID === second.ID
    })
  }
  await writeAndCopy('after the upgrade')
  await until(
    'the copy to have a generation',
    async () => ((await statusOf(spare, 'db')).Generation ?? 0) > 0,
  )
  t.true((await swarm.running(n1)).some(({ ID }) => ID === task?.ID))
  t.regex((await skein(n1, ...copyEmptied)).stderr, /a different volume/)
  await untilContent(n2, 'emptied', 'precious')
  await untilContent(n2, 'moved', 'before the move')
  writeFileSync(pathOf(n1, 'moved/file'), 'after the move')
  await move('n1', 'n2')
  await untilContent(n2, 'moved', 'after the move')
  for (const daemon of [n1, n2])
    t.false(readdirSync(pathOf(daemon, '')).some((name) => name.includes('-kept-')))
})
