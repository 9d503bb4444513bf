/** Files of a tar that become an image. */
import { spawnSync } from 'node:child_process'
import { gzipSync } from 'node:zlib'
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { sha256 } from '../oci/digest.ts'
import { hostPlatform } from '../oci/platform.ts'
import { collected, stream, temporaryDirectory } from '../testing/image-fixtures.ts'
import { baseLayer, contents, load, open, refusal } from '../testing/store-steps.ts'

test('an imported tar is an image with one layer, however it was compressed', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(`${directory.path}/a`)
  const changes = ['CMD ["/app"]', 'ENV A=1']
  const before = systemClock.wallMs()
  const { id, notes } = await store.commands.import(stream(baseLayer), {
    name: 'shop/web:1',
    message: 'from the workshop',
    changes,
  })
  t.deepEqual(notes, [])
  const image = await store.commands.inspect('shop/web:1')
  t.like(image, {
    id,
    tags: ['shop/web:1'],
    comment: 'from the workshop',
    config: { Cmd: ['/app'], Env: ['A=1'] },
    platform: hostPlatform(),
  })
  t.deepEqual(
    image?.layers.map(({ diffId }) => diffId),
    [sha256(baseLayer)],
  )
  t.true(Date.parse(image?.createdAt ?? '') >= before)
  const forms = [gzipSync(baseLayer)]
  for (const tool of ['xz', 'bzip2']) {
    const { status, stdout } = spawnSync(tool, ['-c'], { input: baseLayer })
    if (status === 0) forms.push(stdout)
    else t.log(`SKIPPED: ${tool} is not installed`)
  }
  for (const [at, form] of forms.entries()) {
    await store.commands.import(stream(form), { name: `form:${at}` })
    const same = await store.commands.inspect(`form:${at}`)
    t.is(same?.layers[0]?.diffId, sha256(baseLayer))
  }
  const saved = Buffer.concat(await collected(await store.commands.save(['shop/web:1'])))
  await using other = await open(`${directory.path}/b`)
  t.deepEqual(await load(other, saved), ['Loaded image: shop/web:1'])
})

test('an import without a name or for another platform is kept so', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  const { id } = await store.commands.import(stream(baseLayer), { platform: 'linux/riscv64' })
  t.like(await store.find(id), { tags: [], platform: { os: 'linux', architecture: 'riscv64' } })
})

test('what cannot be imported is refused and leaves nothing', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  const imported = (bytes: Uint8Array, options = {}): Promise<{ code: string; message: string }> =>
    refusal(store.commands.import(stream(bytes), options))
  const text = Buffer.from('This is a letter, not a tar archive. '.repeat(40))
  for (const none of [text, new Uint8Array()]) {
    t.regex((await imported(none)).message, /tar: not a tar archive$/)
  }
  t.like(await imported(baseLayer.subarray(0, 700)), { code: 'INVALID_ARGUMENT' })
  t.regex((await imported(baseLayer, { changes: ['RUN make'] })).message, /RUN: is none of/)
  t.regex((await imported(baseLayer, { name: 'Web' })).message, /Web/)
  t.regex((await imported(baseLayer, { platform: 'amiga' })).message, /amiga/)
  t.deepEqual(contents(directory.path), [])
})
