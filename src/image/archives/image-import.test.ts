/** Tests importing a tar as an image. */
import { spawnSync } from 'node:child_process'
import { gzipSync } from 'node:zlib'
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { sha256 } from '../oci/digest.ts'
import { hostPlatform } from '../oci/platform.ts'
import { toArray, stream, temporaryDirectory } from '../testing/image-fixtures.ts'
import { baseLayer, listStoreFiles, load, open, rejectionOf } from '../testing/store-helpers.ts'

test('an imported tar becomes a single-layer image, whatever its compression', async (t) => {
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
  const variants = [gzipSync(baseLayer)]
  for (const tool of ['xz', 'bzip2']) {
    const { status, stdout } = spawnSync(tool, ['-c'], { input: baseLayer })
    if (status === 0) variants.push(stdout)
    else t.log(`SKIPPED: ${tool} is not installed`)
  }
  for (const [index, variant] of variants.entries()) {
    await store.commands.import(stream(variant), { name: `form:${index}` })
    const imported = await store.commands.inspect(`form:${index}`)
    t.is(imported?.layers[0]?.diffId, sha256(baseLayer))
  }
  const saved = Buffer.concat(await toArray(await store.commands.save(['shop/web:1'])))
  await using other = await open(`${directory.path}/b`)
  t.deepEqual(await load(other, saved), ['Loaded image: shop/web:1'])
})

test('an imported image can be untagged and can target another platform', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  const { id } = await store.commands.import(stream(baseLayer), { platform: 'linux/riscv64' })
  t.like(await store.find(id), { tags: [], platform: { os: 'linux', architecture: 'riscv64' } })
})

test('an invalid import is rejected and leaves nothing behind', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  const importError = (
    bytes: Uint8Array,
    options = {},
  ): Promise<{ code: string; message: string }> =>
    rejectionOf(store.commands.import(stream(bytes), options))
  const text = Buffer.from('This is a letter, not a tar archive. '.repeat(40))
  for (const invalid of [text, new Uint8Array()]) {
    t.regex((await importError(invalid)).message, /tar: not a tar archive$/)
  }
  t.like(await importError(baseLayer.subarray(0, 700)), { code: 'INVALID_ARGUMENT' })
  t.regex(
    (await importError(baseLayer, { changes: ['RUN make'] })).message,
    /RUN: unsupported instruction/,
  )
  t.regex((await importError(baseLayer, { name: 'Web' })).message, /Web/)
  t.regex((await importError(baseLayer, { platform: 'amiga' })).message, /amiga/)
  t.deepEqual(listStoreFiles(directory.path), [])
})
