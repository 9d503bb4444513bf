import { readFileSync, readdirSync } from 'node:fs'
import { mkdir, rm, writeFile } from 'node:fs/promises'
import test from 'ava'
import * as fc from 'fast-check'
import { isSwarmError, systemErrorCode } from '../../base/errors.ts'
import { blockingCalls } from '../../host/files/file-calls.ts'
import { Directory } from '../../host/files/rooted-files.ts'
import type { TarEntry, TarEntryType } from '../../formats/tar/tar-header.ts'
import { temporaryDirectory } from '../testing/image-fixtures.ts'
import { LayerWriter, type WriterOptions } from './layer-writer.ts'

const component = fc.constantFrom('a', 'b', 'c', '.', '..', '', '.wh.a', '.wh..wh..opq', '.wh...')
const path = fc
  .tuple(fc.constantFrom('', '/', '../'), fc.array(component, { minLength: 1, maxLength: 4 }))
  .map(([start, components]) => start + components.join('/'))
const type = fc.constantFrom<TarEntryType>('file', 'directory', 'symlink', 'symlink', 'hardlink')
const entry = fc.record({ type, path, linkPath: path }).map((fields): TarEntry => ({
  ...fields,
  sizeBytes: fields.type === 'file' ? 4 : 0,
  mode: 0o777,
  uid: 0,
  gid: 0,
  modifiedSeconds: 0,
  major: 0,
  minor: 0,
  xattrs: new Map(),
}))

/** Applies entries without a chroot, so only the path handling protects the host. */
async function apply(
  root: string,
  options: WriterOptions,
  entries: readonly TarEntry[],
): Promise<void> {
  await using directory = await Directory.openRoot(root, blockingCalls)
  await using writer = new LayerWriter(options, directory)
  for (const item of entries) {
    try {
      await writer.begin(item)
      if (item.type === 'file') await writer.write(Buffer.from('evil'))
      await writer.end()
    } catch (error) {
      if (!isSwarmError(error) && systemErrorCode(error) === undefined) throw error
    }
  }
  await writer.finish()
}

test('no sequence of entries escapes the layer, even without a chroot', async (t) => {
  await using directory = await temporaryDirectory()
  const outer = `${directory.path}/outer`
  const root = `${outer}/x/root`
  const options = { mode: 'user', maxBytes: 1000, allowDevices: false } as const
  const property = fc.property(fc.array(entry, { maxLength: 12 }), async (entries) => {
    await rm(outer, { recursive: true, force: true })
    await mkdir(root, { recursive: true })
    for (const name of ['a', 'b', 'c']) await writeFile(`${outer}/x/${name}`, 'host')
    await apply(root, options, entries)
    t.deepEqual(readdirSync(outer), ['x'])
    t.deepEqual(readdirSync(`${outer}/x`).toSorted(), ['a', 'b', 'c', 'root'])
    for (const name of ['a', 'b', 'c']) t.is(readFileSync(`${outer}/x/${name}`, 'utf8'), 'host')
  })
  await fc.assert(property, { numRuns: 400 })
})
