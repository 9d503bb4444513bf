/** Stages real volumes, and takes them through restic and back. */
import { execFileSync } from 'node:child_process'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { truncateFiles } from '../../base/testing/truncate-files.ts'
import { parseResticSettings } from '../../formats/restic-settings.ts'
import { setXattr } from '../../host/system-calls.ts'
import { SEGMENT_BYTES } from '../../volumes/scanning/segments.ts'
import { VolumeScanner } from '../../volumes/scanning/volume-scanner.ts'
import { createOptionsCipher } from '../../volumes/option-encryption.ts'
import { VolumeStore } from '../../volumes/volume-store.ts'
import { Repository } from './repository.ts'
import { SnapshotReader } from './snapshot-reader.ts'
import { tagsOf } from './snapshots.ts'
import { stageVolumes } from './staging.ts'
import { Reclaimer } from '../../host/reclaimer.ts'

/** `user::rwx, user:1000:r--, group::r-x, mask::r-x, other::---` */
const ACL = Buffer.from(
  '02000000 01000700ffffffff 02000400e8030000 04000500ffffffff 10000500ffffffff 20000000ffffffff'.replaceAll(
    ' ',
    '',
  ),
  'hex',
)
const { signal } = new AbortController()

/** Lists a tree with all its metadata and the digests of its content. */
async function describe(root: string): Promise<unknown> {
  const scanner = await VolumeScanner.open(systemClock, { root, scanFile: `${root}.none` })
  const { entries } = await scanner.scan({ signal, isUrgent: true })
  return [...entries]
}

/** Stages a volume that changes just before and just after the pause. */
async function stage(t: ExecutionContext) {
  const directory = fs.mkdtempSync(join(tmpdir(), 'skein-restic-'))
  t.teardown(() => fs.rmSync(directory, { recursive: true }))
  const base = { clock: systemClock, random: systemRandom, log: silentLogger }
  const seal = createOptionsCipher(base, directory)
  const volumes = await VolumeStore.open({ ...base, seal }, directory)
  const volume = await volumes.create({ name: 'db' })
  const shell = (script: string) => execFileSync('sh', ['-ec', script], { cwd: volume.mountpoint })
  shell(`mkdir -p dir/empty; echo a > dir/a; ln dir/a link; ln -s /none symlink; mkfifo fifo; touch none
    echo old > replaced; echo gone > gone; truncate -s 20M sparse; echo end >> sparse
    yes | head -c ${SEGMENT_BYTES + 9} > zeroed; cp zeroed shortened
    chown -hR 70:71 .; chmod 4751 link; chmod 700 .`)
  const pathOf = (name: string): Buffer => Buffer.from(join(volume.mountpoint, name))
  setXattr(pathOf('none'), 'user.colour', Buffer.from('blue'))
  setXattr(pathOf('zeroed'), 'system.posix_acl_access', ACL)
  setXattr(pathOf('dir'), 'system.posix_acl_default', ACL)
  let expected: unknown
  const whilePaused = async (_names: unknown, work: () => Promise<void>): Promise<number> => {
    shell(`rm gone; echo new > new; mv new replaced; truncate -s 5 shortened; echo b >> link
      dd if=/dev/zero of=zeroed bs=${SEGMENT_BYTES} count=1 conv=notrunc status=none`)
    expected = await describe(volume.mountpoint)
    await work()
    shell('echo later > replaced')
    return 1
  }
  const staging = join(directory, 'staging')
  fs.mkdirSync(staging)
  const findLive = () => Promise.resolve({ volume, id: 'id' })
  const request = { names: ['db'], directory: staging, findLive, signal }
  const components = { ...base, volumes, diskSpace: new Reclaimer(base, directory) }
  const staged = await stageVolumes({ ...components, pauses: { whilePaused } }, request)
  return { components, directory, volume, staged, expected }
}

testRequiring('root')('a staging copy equals the volume during the pause', async (t) => {
  const { staged, expected } = await stage(t)
  t.deepEqual(await describe(join(staged.directory, 'db')), expected)
  t.true(fs.statSync(join(staged.directory, 'db/sparse')).blocks < 100)
})

testRequiring('root', 'restic')('a snapshot comes back with all its metadata', async (t) => {
  const { components, directory, volume, staged, expected } = await stage(t)
  const settingsWith = (password: string) => {
    const text = `RESTIC_REPOSITORY=${directory}/repository\nRESTIC_PASSWORD=${password}`
    return { settings: parseResticSettings(Buffer.from(text), 'file'), signal }
  }
  const request = settingsWith('right')
  const network = { environment: {}, certsDirectory: directory }
  const shared = { ...components, network, cacheDirectory: join(directory, 'cache') }
  const [repository, reader] = [
    await Repository.open({ ...shared, ...request }),
    new SnapshotReader(shared),
  ]
  await t.throwsAsync(reader.list(request), {
    message: /^file: there is no repository in the directory/,
  })
  await repository.create()
  const tags = tagsOf({ service: 'db', replica: '1', volumes: staged.volumes }, 1)
  const id = await repository.upload({ ...staged, names: ['db'], tags, hostname: 'n1' })
  await t.throwsAsync(reader.list(settingsWith('wrong')), {
    message: /RESTIC_PASSWORD does not open/,
  })

  truncateFiles(`${shared.cacheDirectory}/*/{snapshots,index,data}/*/*`)
  const { KeptAs = '' } = await reader.restore(request, 'db', id)
  t.deepEqual(await describe(volume.mountpoint), expected)
  t.is(fs.statSync(join(volume.mountpoint, 'sparse')).blocks < 10_000, repository.restoresHoles)
  t.is(fs.readFileSync(join(volume.mountpoint, '..', KeptAs, 'replaced'), 'utf8'), 'later\n')

  for (const pack of fs.globSync(`${directory}/repository/data/*/*`))
    fs.writeFileSync(pack, Buffer.alloc(fs.statSync(pack).size))
  await t.throwsAsync(reader.restore(request, 'db', id), { message: /restic failed/ })
  t.deepEqual(await describe(volume.mountpoint), expected, 'a failed restore changes nothing')
})
